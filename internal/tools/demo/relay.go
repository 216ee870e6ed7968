package demo

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// relay sits between a client and the brokers. It hands produce requests to the scene, and passes
// all others through. Unlike a faultproxy.Proxy, it lets the scene change a request or withhold it.
type relay struct {
	ctx  context.Context
	held chan heldRequest

	mu      sync.Mutex // orders the start of a connection and close
	serving sync.WaitGroup
}

// heldRequest is a produce request that has not reached its broker yet.
type heldRequest struct {
	addr    string
	request *kmsg.ProduceRequest
	// reply takes the response without blocking. nil closes the client's connection.
	reply chan<- *kmsg.ProduceResponse
}

// newRelay returns a relay whose connections close when ctx ends.
func newRelay(ctx context.Context) *relay { return &relay{ctx: ctx, held: make(chan heldRequest)} }

// dial is the client's dialer.
func (r *relay) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.ctx.Err(); err != nil {
		return nil, err
	}
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	near, far := net.Pipe()
	options := rawclient.Options{Timeout: sceneTimeout}
	client, broker := rawclient.New(far, options), rawclient.New(conn, options)
	r.serving.Go(func() {
		disconnect := func() { _, _ = client.Close(), broker.Close() }
		defer disconnect()
		defer context.AfterFunc(r.ctx, disconnect)()
		// The client sees any error as a closed connection, and reconnects.
		for r.relayOne(client, broker, addr) == nil {
		}
	})
	return near, nil
}

// close waits for the connections to end. The relay's context must have ended.
func (r *relay) close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.serving.Wait()
}

// relayOne relays one request and its response.
func (r *relay) relayOne(client, broker *rawclient.Client, addr string) error {
	frame, err := client.ReceiveFrame()
	if err != nil {
		return err
	}
	prefix := wire.ParsePrefix([wire.PrefixSize]byte(frame))
	if prefix.Key != wire.KeyProduce {
		if err := sendFrame(broker, frame); err != nil {
			return err
		}
		if frame, err = broker.ReceiveFrame(); err != nil {
			return err
		}
		return sendFrame(client, frame)
	}
	_, body, err := prefix.ParseHeader(frame[wire.PrefixSize:])
	if err != nil {
		return err
	}
	request := kmsg.NewPtrProduceRequest()
	if err := prefix.Decode(request, body); err != nil {
		return err
	}
	response := r.hold(addr, request)
	if response == nil {
		return errors.New("the request was not forwarded")
	}
	frame = response.AppendTo(prefix.BeginResponse(nil))
	wire.EndResponse(frame, 0)
	return client.SendRaw(frame)
}

// hold offers a request to the scene and returns the response, or nil if there is none.
func (r *relay) hold(addr string, request *kmsg.ProduceRequest) *kmsg.ProduceResponse {
	reply := make(chan *kmsg.ProduceResponse, 1)
	select {
	case r.held <- heldRequest{addr, request, reply}:
	case <-r.ctx.Done():
	}
	select {
	case response := <-reply:
		return response
	case <-r.ctx.Done():
		return nil
	}
}

func sendFrame(c *rawclient.Client, frame []byte) error {
	return c.SendRaw(append(binary.BigEndian.AppendUint32(nil, uint32(len(frame))), frame...))
}
