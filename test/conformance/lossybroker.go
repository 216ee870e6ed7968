package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/faultproxy"
)

// The faults of --retries.
var (
	lostResponses = fault{name: "lost responses", partitions: 2, payments: 30, roundsMin: 3, start: losses{}.start}
	failedInit    = fault{name: "failed InitProducerId", partitions: 2, payments: 10, roundsMin: 1, start: losses{failInit: true}.start}
)

// outage loses all produce responses for a time.
func outage(lasts time.Duration, rounds int) fault {
	return fault{name: fmt.Sprint("outage of ", lasts), partitions: 2, payments: 10, roundsMin: rounds, lasts: lasts, start: losses{outage: lasts}.start}
}

// losses says which responses a lossyBroker loses in a round. By default, that is every third
// produce response, and the connection closes.
type losses struct {
	// outage, if set, loses all produce responses for this long after the first. The connection stays
	// open, so that the client has as many stored batches in flight as it allows.
	outage time.Duration
	// failInit also gives every InitProducerId the error of a node that has no producer ID to issue.
	failInit bool
}

// lossyBroker is one node that advertises the address of a proxy. The node gets every request, so
// each lost response belongs to a batch that is stored.
type lossyBroker struct {
	losses
	broker *brokerproc.Broker
	proxy  *faultproxy.Proxy

	mu       sync.Mutex
	requests map[requestID]kmsg.Key
	active   bool      // a round is running
	produced int       // the produce responses of this round
	firstAt  time.Time // of those responses
}

// start starts a lossyBroker.
func (l losses) start(ctx context.Context, binary, dir string) (testbed, error) {
	addr, err := brokerproc.FreeAddr()
	if err != nil {
		return nil, err
	}
	b := &lossyBroker{losses: l, requests: make(map[requestID]kmsg.Key)}
	options := faultproxy.Options{Broker: addr, OnRequest: b.onRequest, MustDrop: b.mustLose}
	if l.outage > 0 {
		options.MustDrop, options.MustHang = nil, b.mustLose
	}
	if l.failInit {
		options.Rewrite = b.failInitProducerID
	}
	if b.proxy, err = faultproxy.Start(options); err != nil {
		return nil, err
	}

	b.broker, err = brokerproc.Start(brokerproc.Config{
		Binary: binary, Data: filepath.Join(dir, "data"), Kafka: addr, Advertise: b.proxy.Addr(), Set: []string{"disk.reserve.bytes=1048576"}})
	if err != nil {
		return nil, errors.Join(err, b.proxy.Close())
	}
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if _, err := b.broker.AwaitReady(ctx); err != nil {
		return nil, errors.Join(err, b.close())
	}
	return b, nil
}

func (b *lossyBroker) bootstrap() string { return b.proxy.Addr() }

func (b *lossyBroker) brokers() []*brokerproc.Broker { return []*brokerproc.Broker{b.broker} }

func (b *lossyBroker) close() error { return errors.Join(b.broker.Kill(), b.proxy.Close()) }

// disturb pays while responses are lost.
func (b *lossyBroker) disturb(_ context.Context, pay func() error) error {
	b.setActive(true)
	defer b.setActive(false)
	return pay()
}

func (b *lossyBroker) setActive(active bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.active = active
	b.produced = 0
}

// onRequest gets a frame that starts with its length, the API key and version, and a correlation ID.
func (b *lossyBroker) onRequest(conn uint64, frame []byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.requests[requestID{conn: conn, correlation: binary.BigEndian.Uint32(frame[8:])}] = kmsg.Key(binary.BigEndian.Uint16(frame[4:]))
}

// respondsTo gets a frame that starts with its length and a correlation ID. It needs mu.
func (b *lossyBroker) respondsTo(key kmsg.Key, conn uint64, frame []byte) bool {
	return b.requests[requestID{conn: conn, correlation: binary.BigEndian.Uint32(frame[4:])}] == key
}

func (b *lossyBroker) mustLose(conn uint64, frame []byte) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.active || !b.respondsTo(kmsg.Produce, conn, frame) {
		return false
	}

	if b.produced == 0 {
		b.firstAt = time.Now()
	}
	b.produced++
	if b.outage > 0 {
		return time.Since(b.firstAt) < b.outage
	}
	return b.produced%3 == 1
}

// failInitProducerID writes version 0 of the response, which is what sarama 1.29 asks for.
func (b *lossyBroker) failInitProducerID(conn uint64, frame []byte) []byte {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.respondsTo(kmsg.InitProducerID, conn, frame) {
		return frame
	}

	const headerSize = 8 // the body keeps its size
	failure := kmsg.InitProducerIDResponse{ErrorCode: kerr.CoordinatorLoadInProgress.Code, ProducerID: -1, ProducerEpoch: -1}
	return failure.AppendTo(frame[:headerSize])
}
