package producer

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// WithTLS encrypts the connections with a copy of config, in place of the ssl.* properties. Each
// broker's host name is verified unless config says otherwise. A nil config trusts the system's
// CAs.
func WithTLS(config *tls.Config) Option {
	if config = config.Clone(); config == nil {
		config = new(tls.Config)
	}
	return Option(producerconfig.NewOption(func(o *producerconfig.Options) { o.Security.TLS = config }))
}

// Mechanism is a SASL mechanism for passwords.
type Mechanism string

// The values of Mechanism.
const (
	SCRAMSHA512 Mechanism = clientsecurity.SCRAMSHA512
	SCRAMSHA256 Mechanism = clientsecurity.SCRAMSHA256
	// Plain sends the password itself, so it needs TLS on any network that others can read.
	Plain Mechanism = clientsecurity.Plain
)

// WithPassword logs in as user, in place of the sasl.* properties. It does not turn TLS on: use
// [WithTLS] or security.protocol=SASL_SSL.
func WithPassword(mechanism Mechanism, user, password string) Option {
	login, err := clientsecurity.PasswordLogin(string(mechanism), user, secret.New(password))
	return Option(producerconfig.NewOption(func(o *producerconfig.Options) {
		o.Security.SASL, o.Security.User = login, user
		switch {
		case err != nil:
			o.Invalid = &producerconfig.Error{Key: "sasl.mechanism", Rule: "the mechanism of WithPassword " + err.Error()}
		case user == "" || password == "":
			o.Invalid = &producerconfig.Error{Key: "sasl.password", Rule: "WithPassword needs a user and a password"}
		}
	}))
}

// WithToken logs in with OAUTHBEARER, in place of the sasl.* properties. token is called for each
// new connection and each re-authentication, possibly concurrently, and must return when its
// context ends. After an error the producer tries again. Like [WithPassword], it does not turn TLS
// on.
func WithToken(token func(context.Context) (string, error)) Option {
	return Option(producerconfig.NewOption(func(o *producerconfig.Options) {
		o.Security.SASL, o.Security.User = clientsecurity.TokenLogin(token, nil), ""
		if token == nil {
			o.Invalid = &producerconfig.Error{Key: "sasl.mechanism", Rule: "WithToken needs a function"}
		}
	}))
}

// explainSecurity adds what to do to a failed login or a denial.
func explainSecurity(security *clientsecurity.Config, topic string, err error) error {
	if refusal := security.Classify(err); refusal != nil && !isRefusal(err) {
		return refusal
	}
	if clientsecurity.Denied(err) {
		return fmt.Errorf("%w; %s", shortError{cause: err, topic: topic}, security.GrantAdvice("--produce", "--topic", topic))
	}
	return err
}

// shortError is a denial with the missing right in place of Kafka's long description.
type shortError struct {
	cause error
	topic string
}

func (e shortError) Error() string {
	return fmt.Sprintf("%s %q", wire.Needs(kmsg.ACLOperationWrite, kmsg.ACLResourceTypeTopic), e.topic)
}

func (e shortError) Unwrap() error { return e.cause }

// examineInterval is the minimum time between two examinations of a broker's port.
const examineInterval = time.Second

// isRefusal reports whether err says that the security configuration does not fit a broker.
func isRefusal(err error) bool {
	_, ok := errors.AsType[*clientsecurity.Error](err)
	return ok
}

// refusals aborts a sender that no broker accepts, which would otherwise retry until its records time
// out. While any broker may still accept it, a refusal is only the last error.
type refusals struct {
	sender *sender

	mu      sync.Mutex
	brokers map[int32]*brokerState // by node ID
}

// brokerState is the outcome of the last connection to a broker.
type brokerState struct {
	failed   bool
	refusal  error // why it failed, if the cause is security
	examined time.Time
}

func newRefusals(s *sender) *refusals {
	return &refusals{sender: s, brokers: make(map[int32]*brokerState)}
}

// OnBrokerConnect implements kgo.HookBrokerConnect.
func (r *refusals) OnBrokerConnect(broker kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	if err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, kgo.ErrClientClosed) {
		r.noteProblem(fmt.Errorf("broker %s is unreachable: %w", addressOf(broker), err))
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
	security, address, now := r.sender.config.Security, addressOf(broker), time.Now()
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
		r.noteProblem(state.refusal)
	}
}

func (r *refusals) noteProblem(problem error) {
	r.sender.mu.Lock()
	defer r.sender.mu.Unlock()
	r.sender.problem = problem
}

func addressOf(broker kgo.BrokerMetadata) string {
	return net.JoinHostPort(broker.Host, strconv.Itoa(int(broker.Port)))
}

// conclude records why a broker has failed. refusal is nil for other causes. r.mu must be held.
func (r *refusals) conclude(address string, state *brokerState, refusal *clientsecurity.Error) {
	state.refusal = nil
	if refusal != nil {
		state.refusal = fmt.Errorf("cannot connect to %s: %w", address, refusal)
		r.noteProblem(state.refusal)
	}
	for _, state := range r.brokers {
		if state.refusal != nil {
			r.inBackground(r.abortIfRefused)
			return
		}
	}
}

// inBackground calls f on a goroutine for which Close waits, unless the sender is closed.
func (r *refusals) inBackground(f func(context.Context)) {
	s := r.sender
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closed {
		s.background.Go(func() { f(s.kafka.Context()) })
	}
}

// abortIfRefused aborts the sender if every broker has failed and one of them has refused it. The
// bootstrap brokers count until the cluster's are known.
func (r *refusals) abortIfRefused(context.Context) {
	s := r.sender
	discovered := len(s.kafka.DiscoveredBrokers())
	r.mu.Lock()
	defer r.mu.Unlock()

	var refusal error
	untried := cmp.Or(discovered, len(s.kafka.SeedBrokers()))
	for id, state := range r.brokers {
		if isBootstrap := id < 0; isBootstrap != (discovered == 0) {
			continue
		}
		if !state.failed {
			return
		}
		untried, refusal = untried-1, cmp.Or(refusal, state.refusal)
	}

	// An older connection may still work. The next records are judged by new attempts.
	s.mu.Lock()
	defer s.mu.Unlock()
	if untried <= 0 && refusal != nil && !s.awaitsResponse() {
		clear(r.brokers)
		s.abort(refusal)
		s.problem = nil
	}
}
