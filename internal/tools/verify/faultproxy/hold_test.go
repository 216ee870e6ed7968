package faultproxy

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

var otherRequest, heldRequest = []byte{0, 0, 0, 3, 0, 1, 'a'}, []byte{0, 0, 0, 3, 0, 26, 'b'}

// startHolding returns a Holder that holds heldRequest, and the far ends of its connection.
func startHolding(t *testing.T, hang bool) (h *Holder, client, broker net.Conn) {
	t.Helper()
	p, err := New(Options{})
	if err != nil {
		t.Fatal(err)
	}
	client, proxyClient := net.Pipe()
	broker, proxyBroker := net.Pipe()
	h = p.NewHolder()
	p.running.Go(func() { p.serve(proxyClient, proxyBroker, h) })
	t.Cleanup(func() { _ = p.Close() })
	h.HoldNext(26, hang)
	send(client, otherRequest, heldRequest)
	expect(t, "broker", broker, otherRequest, thenSilence)
	expect(t, "client", client, nil, hang)
	_ = client.Close()
	return h, client, broker
}

func TestHeldRequestArrivesAfterItsConnectionWasAbandoned(t *testing.T) {
	for _, hang := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			h, _, broker := startHolding(t, hang)
			h.HoldNext(1, false) // has no effect
			released := make(chan bool, 1)
			go func() {
				key, ok := h.Release(t.Context())
				released <- ok && key == 26
			}()
			expect(t, "broker after Release", broker, heldRequest, thenSilence)
			if len(released) > 0 {
				t.Fatal("Release returned before the response")
			}
			send(broker, otherRequest)
			if !<-released {
				t.Error("Release did not report the request")
			}
			if _, ok := h.Release(t.Context()); ok {
				t.Error("the request was released twice")
			}
		})
	}
}

func TestReleaseEndsWithoutAResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, _, broker := startHolding(t, false)
		_ = broker.Close()
		if _, ok := h.Release(t.Context()); ok {
			t.Error("Release reported a delivery on a closed connection")
		}

		h, _, broker = startHolding(t, false)
		go reads(broker)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, ok := h.Release(ctx); !ok {
			t.Error("Release reported no delivery to a silent broker")
		}
	})
}

func TestCloseDropsAHeldRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, _, broker := startHolding(t, true)
		_ = h.proxy.Close()
		expect(t, "broker after Close", broker, nil, thenClose)
	})
}
