package producer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
)

// examineInterval is the minimum time between two examinations of a broker's port.
const examineInterval = time.Second

// isRefusal reports whether err says that the security configuration does not fit a broker.
func isRefusal(err error) bool {
	_, ok := errors.AsType[*clientsecurity.Error](err)
	return ok
}

// refusals closes a client that no broker accepts, whose records franz-go would retry until they
// time out. While any broker may still accept it, a refusal is only the last error.
type refusals struct {
	producer *Producer
	client   *client

	mu      sync.Mutex
	brokers map[int32]*brokerState // by node ID
}

// brokerState is the outcome of the last connection to a broker.
type brokerState struct {
	failed   bool
	refusal  error // why it failed, if the cause is security
	examined time.Time
}

func newRefusals(p *Producer, c *client) *refusals {
	return &refusals{producer: p, client: c, brokers: make(map[int32]*brokerState)}
}

// OnBrokerConnect implements kgo.HookBrokerConnect.
func (r *refusals) OnBrokerConnect(broker kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	if err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, kgo.ErrClientClosed) {
		r.noteFailure(broker, err)
	}
}

// OnBrokerRead implements kgo.HookBrokerRead. A missing login shows only after the handshake.
func (r *refusals) OnBrokerRead(broker kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	switch key := kmsg.Key(key); {
	case key == kmsg.ApiVersions, key == kmsg.SASLHandshake, key == kmsg.SASLAuthenticate:
	case err == nil:
		r.mu.Lock()
		defer r.mu.Unlock()
		if state := r.brokers[broker.NodeID]; state == nil || state.failed {
			r.brokers[broker.NodeID] = new(brokerState)
		}
	case clientsecurity.NeedsExamination(err):
		r.noteFailure(broker, err)
	}
}

func (r *refusals) noteFailure(broker kgo.BrokerMetadata, err error) {
	security, address, now := r.producer.config.Security, addressOf(broker), time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	state, known := r.brokers[broker.NodeID]
	if !known {
		state = new(brokerState)
		r.brokers[broker.NodeID] = state
	}
	// A broker that has just served the client is more likely to be restarting.
	examine := (!known || state.failed) && now.Sub(state.examined) > examineInterval
	state.failed = true
	switch {
	case !clientsecurity.NeedsExamination(err):
		r.conclude(address, state, security.Classify(err))
	case examine:
		state.examined = now
		r.inBackground(func(ctx context.Context) {
			refusal := security.Explain(ctx, address, err)
			r.mu.Lock()
			defer r.mu.Unlock()
			r.conclude(address, state, refusal)
		})
	case state.refusal != nil:
		r.client.ledger.noteProblem(state.refusal)
	}
}

// conclude records why a broker has failed. refusal is nil for other causes. r.mu must be held.
func (r *refusals) conclude(address string, state *brokerState, refusal *clientsecurity.Error) {
	state.refusal = nil
	if refusal != nil {
		state.refusal = fmt.Errorf("cannot connect to %s: %w", address, refusal)
		r.client.ledger.noteProblem(state.refusal)
	}
	for _, state := range r.brokers {
		if state.refusal != nil {
			r.inBackground(r.closeIfRefused)
			return
		}
	}
}

// inBackground calls f on a goroutine for which Close waits, unless the client is closed.
func (r *refusals) inBackground(f func(context.Context)) {
	p := r.producer
	p.mu.Lock()
	defer p.mu.Unlock()
	if r.client.closed == nil {
		p.background.Go(func() { f(r.client.kafka.Context()) })
	}
}

// closeIfRefused closes the client if every broker has failed and one of them has refused it. The
// bootstrap brokers count until the cluster's are known.
func (r *refusals) closeIfRefused(context.Context) {
	discovered := len(r.client.kafka.DiscoveredBrokers())
	r.mu.Lock()
	defer r.mu.Unlock()
	var refusal error
	untried := cmp.Or(discovered, len(r.client.kafka.SeedBrokers()))
	for id, state := range r.brokers {
		if isBootstrap := id < 0; isBootstrap != (discovered == 0) {
			continue
		}
		if !state.failed {
			return
		}
		untried, refusal = untried-1, cmp.Or(refusal, state.refusal)
	}
	// Older connections may still work, and closing them would put their records in doubt.
	if untried <= 0 && refusal != nil && !r.client.ledger.awaitsResponse() {
		r.producer.mu.Lock()
		defer r.producer.mu.Unlock()
		r.producer.closeClient(r.client, refusal)
	}
}
