package app

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/boursemq/bourse"
)

// One large message goes to many consumers at once. A copy for each would be twice the lowest memory limit.
const (
	wideExchange = "wide"
	wideQueues   = 16
	wideBytes    = 1 << 20
)

func wideQueue(i int) string { return fmt.Sprint(wideExchange, i) }

// fanOut publishes that message, and waits until each consumer has got it whole. Every other consumer is an AMQP client, if there are any.
func (a *app) fanOut(ctx context.Context, order Order) error {
	all := []bourse.Declaration{bourse.Exchange{Name: wideExchange, Kind: bourse.Fanout}}
	for i := range wideQueues {
		all = append(all, lasting(wideQueue(i), wideExchange), bourse.Binding{Exchange: wideExchange, Queue: wideQueue(i)})
	}
	if err := retry(ctx, func() error { return a.broker.Declare(ctx, all...) }); err != nil {
		return err
	}
	body := sizedBody(fmt.Sprint(wideExchange, order.ID), wideBytes)
	errs := make([]error, wideQueues+1)
	var consumers sync.WaitGroup
	for i := range wideQueues {
		receive := a.receiveWide
		if a.Plan.AMQP && i%2 == 1 {
			receive = a.receiveWideByAMQP
		}
		consumers.Go(func() { errs[i] = retry(ctx, func() error { return receive(ctx, wideQueue(i), body) }) })
	}
	errs[wideQueues] = retry(ctx, func() error { return a.broker.Publish(ctx, bourse.Message{Exchange: wideExchange, Body: body}) })
	consumers.Wait()
	return errors.Join(errs...)
}

// receiveWide acks messages up to the one with this body. Those before it are repeats from an earlier order.
func (a *app) receiveWide(ctx context.Context, queue string, body []byte) error {
	s, err := a.broker.Subscribe(ctx, queue, bourse.SubscribeOptions{})
	if err != nil {
		return err
	}
	defer func() { _ = s.Close() }() // a message that stays is skipped the next time
	for {
		d, err := s.Next(ctx)
		if err != nil {
			return err
		}
		a.expect("an ack", d.AckSync(ctx))
		if bytes.Equal(d.Body, body) {
			return nil
		}
	}
}

func (a *app) receiveWideByAMQP(ctx context.Context, queue string, body []byte) error {
	c := &amqpClient{app: a}
	if !c.connect(ctx) {
		return ctx.Err()
	}
	defer c.close()
	deliveries, err := c.channel.Consume(queue, "", true, false, false, false, nil)
	if err != nil {
		return err
	}
	for d := range deliveries {
		if bytes.Equal(d.Body, body) {
			return nil
		}
	}
	return fmt.Errorf("the deliveries of %s have ended", queue)
}
