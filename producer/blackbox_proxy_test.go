package producer_test

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/tools/verify/faultproxy"
)

// lossyProxy relays to one broker, and closes the connection in place of some produce responses.
type lossyProxy struct {
	*faultproxy.Proxy
	drops    atomic.Int64 // how many of the next produce responses are lost
	requests atomic.Int64 // produce requests so far
}

// startLossyProxy starts a proxy with the options' faults. It sets their callbacks.
func startLossyProxy(t *testing.T, options faultproxy.Options) *lossyProxy {
	// encode returns the end of an address as Metadata responses have it.
	encode := func(address string) []byte {
		parsed := netip.MustParseAddrPort(address)
		return binary.BigEndian.AppendUint32([]byte(parsed.Addr().String()), uint32(parsed.Port()))
	}
	type request struct {
		conn          uint64
		correlationID int32
	}
	var produces sync.Map
	p, started := new(lossyProxy), make(chan struct{})
	options.OnRequest = func(conn uint64, frame []byte) {
		if prefix := wire.ParsePrefix([wire.PrefixSize]byte(frame[wire.LengthSize:])); int16(prefix.Key) == kmsg.Produce.Int16() {
			produces.Store(request{conn, prefix.CorrelationID}, true)
			p.requests.Add(1)
		}
	}
	// The broker is shared and advertises its own address, which would bypass the proxy.
	options.OnResponse = func(_ uint64, frame []byte) {
		<-started
		copy(frame, bytes.ReplaceAll(frame, encode(options.Broker), encode(p.Addr())))
	}
	options.MustDrop = func(conn uint64, frame []byte) bool {
		_, isProduce := produces.Load(request{conn, int32(binary.BigEndian.Uint32(frame[wire.LengthSize:]))})
		return isProduce && p.drops.Add(-1) >= 0
	}
	var err error
	if p.Proxy, err = faultproxy.Start(options); err != nil {
		t.Fatal(err)
	}
	close(started)
	t.Cleanup(func() { _ = p.Close() })
	return p
}
