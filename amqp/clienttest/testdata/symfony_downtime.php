<?php
// Symfony Messenger before and after a downtime of the broker. With "before", 20 jobs fail once and wait 4 seconds for their retry, and
// two more are sent with delays. Each delay is a queue that expires ten seconds after its TTL. With "after", a worker handles what arrives.

require 'Symfony/Component/Messenger/autoload.php';
require 'Symfony/Component/Messenger/Bridge/Amqp/autoload.php';
require 'Symfony/Component/EventDispatcher/autoload.php';
require 'Psr/Container/autoload.php';

use Symfony\Component\EventDispatcher\EventDispatcher;
use Symfony\Component\Messenger\Bridge\Amqp\Transport\{AmqpTransport, Connection};
use Symfony\Component\Messenger\{Envelope, MessageBus, Worker};
use Symfony\Component\Messenger\EventListener\{SendFailedMessageForRetryListener, StopWorkerOnMessageLimitListener};
use Symfony\Component\Messenger\EventListener\StopWorkerOnTimeLimitListener;
use Symfony\Component\Messenger\Handler\HandlersLocator;
use Symfony\Component\Messenger\Middleware\HandleMessageMiddleware;
use Symfony\Component\Messenger\Retry\MultiplierRetryStrategy;
use Symfony\Component\Messenger\Stamp\DelayStamp;

class Job
{
    public function __construct(public string $name) {}
}

class Always implements Psr\Container\ContainerInterface
{
    public function __construct(private object $service) {}
    public function get(string $id): object { return $this->service; }
    public function has(string $id): bool { return true; }
}

// Runs a worker for so many deliveries. The time limit only ends a run in which jobs are missing.
function work(AmqpTransport $transport, int $deliveries, Closure $handler): void
{
    $events = new EventDispatcher();
    $events->addSubscriber(new SendFailedMessageForRetryListener(new Always($transport), new Always(new MultiplierRetryStrategy(1, 4000))));
    $events->addSubscriber(new StopWorkerOnMessageLimitListener($deliveries));
    $events->addSubscriber(new StopWorkerOnTimeLimitListener(60));
    $bus = new MessageBus([new HandleMessageMiddleware(new HandlersLocator([Job::class => [$handler]]))]);
    (new Worker(['async' => $transport], $bus, $events))->run(['sleep' => 20000]);
}

$async = new AmqpTransport(Connection::fromDsn(getenv('AMQP_URL') . '/symfony.downtime', ['confirm_timeout' => 300]));
if ($argv[1] == 'before') {
    for ($i = 1; $i <= 20; $i++) {
        $async->send(new Envelope(new Job("retry $i")));
    }
    work($async, 20, fn () => throw new RuntimeException('the mail server is down'));
    $async->send(new Envelope(new Job('delay 6'), [new DelayStamp(6000)]));
    $async->send(new Envelope(new Job('delay 5'), [new DelayStamp(5000)]));
} else {
    work($async, 22, function (Job $job) { echo "$job->name\n"; });
}
