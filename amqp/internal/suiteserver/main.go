// Command suiteserver is the server that .ci/amqp091 and .ci/amqp-suites test. Besides AMQP it imitates the parts of RabbitMQ that their
// suites use: the list of connections in the management API, and the memory alarm and user tags of rabbitmqctl.
//
//	suiteserver [-ports AMQP HTTP] DIR                 prints the AMQP and HTTP ports, and serves on loopback until stdin ends
//	suiteserver set_vm_memory_high_watermark FRACTION  acts as rabbitmqctl for the server at the HTTP port SUITESERVER_PORT
//	suiteserver -n NODE set_user_tags guest TAG...     likewise; only the tag impersonator has an effect
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
)

func main() {
	err := errors.New("usage: see the documentation of this command")
	switch args := os.Args[1:]; {
	case len(args) == 1:
		err = serve(args[0], [2]string{"0", "0"})
	case len(args) == 4 && args[0] == "-ports":
		err = serve(args[3], [2]string(args[1:3]))
	case len(args) == 2 && args[0] == "set_vm_memory_high_watermark":
		err = post("watermark/" + args[1])
	case len(args) >= 4 && args[0] == "-n" && args[2] == "set_user_tags" && args[3] == "guest":
		err = post(fmt.Sprint("impersonator/", slices.Contains(args[4:], "impersonator")))
	}
	if err != nil {
		log.Fatal(err)
	}
}

func post(path string) error {
	port, err := strconv.Atoi(os.Getenv("SUITESERVER_PORT"))
	if err != nil {
		return err
	}
	response, err := http.Post(fmt.Sprintf("http://127.0.0.1:%d/%s", port, path), "", nil)
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		err = errors.New(response.Status)
	}
	return errors.Join(err, response.Body.Close())
}

func serve(dir string, ports [2]string) error {
	b, err := bourse.NewBroker(context.Background(), bourse.Options{Dir: dir, MemoryLimit: 64 << 20})
	if err != nil {
		return err
	}
	// The suites have this login compiled in. The suite of amqp091-go skips tests unless the product is RabbitMQ.
	guest, impersonator := amqp.Users(map[string]string{"guest": "guest"}), new(atomic.Bool)
	login := func(ctx context.Context, c amqp.Credentials) (amqp.Access, error) {
		access, err := guest(ctx, c)
		access.Impersonate = impersonator.Load()
		return access, err
	}
	server, err := amqp.NewServer(b, amqp.Options{Login: login, Product: "RabbitMQ", Version: "4.2.5"})
	if err != nil {
		return err
	}
	var listeners [2]net.Listener
	for i := range listeners {
		listeners[i], err = net.Listen("tcp", "127.0.0.1:"+ports[i])
		if err != nil {
			return err
		}
		_, ports[i], _ = net.SplitHostPort(listeners[i].Addr().String()) // it is a TCP address
	}
	fmt.Println(ports[0], ports[1])
	done := make(chan error, 3)
	// These three goroutines end with the process.
	go func() { done <- server.Serve(listeners[0]) }()
	go func() { done <- http.Serve(listeners[1], management(b, server, impersonator)) }()
	go func() { _, err := io.Copy(io.Discard, os.Stdin); done <- err }()
	return errors.Join(<-done, b.Close())
}

func management(b *bourse.Broker, server *amqp.Server, impersonator *atomic.Bool) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /api/connections/{$}", func(w http.ResponseWriter, _ *http.Request) {
		all := []any{}
		for _, c := range server.Connections() {
			all = append(all, map[string]any{"name": c.Name, "client_properties": map[string]string{"connection_name": c.ClientName}})
		}
		_ = json.NewEncoder(w).Encode(all) // the client reports a broken response
	})
	mux.HandleFunc("DELETE /api/connections/{name}", func(w http.ResponseWriter, r *http.Request) {
		if err := server.Drop(r.PathValue("name")); err != nil {
			http.Error(w, err.Error(), http.StatusNotFound)
		}
	})
	mux.HandleFunc("POST /watermark/{fraction}", func(w http.ResponseWriter, r *http.Request) {
		fraction, err := strconv.ParseFloat(r.PathValue("fraction"), 64)
		if err == nil {
			err = setAlarm(r.Context(), b, fraction < 0.01)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})
	mux.HandleFunc("POST /impersonator/{on}", func(_ http.ResponseWriter, r *http.Request) {
		impersonator.Store(r.PathValue("on") == "true")
	})
	return mux
}

// setAlarm raises the memory alarm by filling the broker's memory, or clears it by freeing that memory.
func setAlarm(ctx context.Context, b *bourse.Broker, on bool) error {
	ballast := bourse.Queue{Name: "suiteserver.ballast"} // a transient queue would block only its own publishers
	if !on {
		return b.Delete(ctx, ballast)
	}
	heavy := bourse.Message{RoutingKey: ballast.Name, Delay: time.Hour, TTL: 2 * time.Hour} // these fields take memory
	err := b.Declare(ctx, ballast)
	filling, stop := context.WithCancel(ctx)
	defer stop()
	full := func() bool {
		stats, err := b.StatsContext(ctx)
		return err == nil && stats.Memory.Full // after an error the publish fails too
	}
	go func() { // ends with filling; needed because the last publish blocks and cannot check the memory
		for filling.Err() == nil && !full() {
		}
		stop()
	}()
	for err == nil {
		err = b.PublishBatch(filling, slices.Repeat([]bourse.Message{heavy}, 1000))
	}
	if full() {
		return nil
	}
	return err
}
