package cmdutil

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
)

// RequestTimeout limits the wait for a response that depends only on the broker.
const RequestTimeout = 10 * time.Second

// OptionalTimeout limits the wait for a response that the command can do without, or can request
// again.
const OptionalTimeout = 3 * time.Second

var timeouts = adminclient.Timeouts{Request: RequestTimeout, Leader: OptionalTimeout, Retry: RequestTimeout}

// MetadataMinAge is the minimum time between metadata refreshes. It limits how long a client stalls
// after its broker is back.
const MetadataMinAge = time.Second

// DefaultBroker is the default listen address of `oncemq serve`.
const DefaultBroker = "127.0.0.1:9092"

// Brokers says where a command connects, and how.
type Brokers struct {
	Addresses []string               // HOST:PORT
	Security  *clientsecurity.Config // nil for plaintext
	// Flags select the same connection in a command that an error suggests.
	Flags string
	// DialTimeout replaces clientsecurity.DialTimeout if it is not 0.
	DialTimeout time.Duration

	dial    clientsecurity.DialFunc // Env.Dial
	profile string                  // the one that applies, if any
}

// Options returns the options with which a client reaches the brokers and logs in.
func (b Brokers) Options() []kgo.Opt {
	options := append(b.Security.Options(), kgo.SeedBrokers(b.Addresses...))
	if b.dial != nil {
		options = append(options, kgo.Dialer(b.dial))
	} else if b.DialTimeout != 0 {
		options = append(options, kgo.Dialer(b.Security.Dialer(b.DialTimeout)))
	}
	return options
}

// NewClient returns a client with adminclient.Options that has not connected yet. The caller closes
// its Kafka.
func (b Brokers) NewClient() (*adminclient.Client, error) {
	client, err := kgo.NewClient(slices.Concat(b.Options(), adminclient.Options(), []kgo.Opt{kgo.MetadataMinAge(adminclient.RetryInterval)})...)
	if err != nil {
		return nil, fmt.Errorf("create client: %w", err)
	}
	return adminclient.New(client, timeouts), nil
}

// startingAt returns b with its addresses rotated, after node has responded at address i.
func (b Brokers) startingAt(i int, node nodeIdentity) Brokers {
	if node.needsRedirect(b.Addresses[i]) {
		b.Security = b.Security.Redirect(node.advertised, b.Addresses[i])
	}
	b.Addresses = slices.Concat(b.Addresses[i:], b.Addresses[:i])
	return b
}

// Connection is a client of a cluster that has responded at least once. Its creator must
// call Close.
type Connection struct {
	*adminclient.Client
	// Brokers and Reach let a second client connect and report as the first does.
	Brokers Brokers
	Reach   *Reachability
}

// ConnectToNodes is Connect for a command that sends requests to particular nodes. It also checks
// the advertised address of the broker that responds.
func ConnectToNodes(ctx context.Context, brokers Brokers, n *Reporter, options ...kgo.Opt) (*Connection, error) {
	first, node, err := firstResponder(ctx, brokers.probe, brokers.Addresses)
	if err != nil {
		return nil, err
	}
	if err := checkAdvertised(ctx, brokers.probe, brokers.Addresses[first], node); err != nil {
		return nil, err
	}
	return newConnection(ctx, brokers.startingAt(first, node), n, options...)
}

// Connect creates a client and waits until a bootstrap broker responds, which is enough for
// Metadata requests. The client then reconnects by itself and reports connection problems to n.
func Connect(ctx context.Context, brokers Brokers, n *Reporter, options ...kgo.Opt) (*Connection, error) {
	first, node, err := firstResponder(ctx, brokers.probe, brokers.Addresses)
	if err != nil {
		return nil, err
	}
	return newConnection(ctx, brokers.startingAt(first, node), n, options...)
}

// newConnection creates a client and gets the list of nodes, asking brokers in order.
func newConnection(ctx context.Context, brokers Brokers, n *Reporter, options ...kgo.Opt) (*Connection, error) {
	reach := &Reachability{reporter: n, security: brokers.Security, reachable: make(map[string]bool)}
	// A retried metadata request must not be served from the client's cache.
	options = append([]kgo.Opt{kgo.WithHooks(reach), kgo.MetadataMinAge(adminclient.RetryInterval)}, options...)
	client, err := kgo.NewClient(append(brokers.Options(), options...)...)
	if err != nil {
		return nil, fmt.Errorf("create client: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	if err := client.Ping(ctx); err != nil {
		client.Close()
		return nil, connectError([]string{strings.Join(brokers.Addresses, ", ")}, []error{err})
	}
	reach.arm()
	return &Connection{adminclient.New(client, timeouts), brokers, reach}, nil
}

// Close closes the client and fails its requests in flight.
func (c *Connection) Close() { c.Kafka.Close() }

// LoggedInAs reports whether the connection logs in with the password of that user.
func (c *Connection) LoggedInAs(user string) bool {
	return c.Brokers.Security != nil && c.Brokers.Security.User == user
}

// Reachability reports once when a broker becomes unreachable, and once when it is back.
type Reachability struct {
	reporter *Reporter
	security *clientsecurity.Config

	mu    sync.Mutex
	armed bool
	// reachable has the result of the last attempt for each address that a broker has had.
	reachable map[string]bool
	// refusals counts the attempts in a row that an address has refused for TLS or SASL.
	refusals map[string]int
	// gaveUp, if not nil, is called when that number reaches refusalsMax.
	gaveUp func(error)
}

// refusalsMax outlasts a node that has not learned of a new password yet.
const refusalsMax = 5

// UntilRefused returns a context that ends when a broker keeps refusing the client, with that as
// its cause. The client itself would retry forever.
func (r *Reachability) UntilRefused(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.refusals, r.gaveUp = make(map[string]int), cancel
	return ctx, func() { cancel(nil) }
}

var _ kgo.HookBrokerConnect = (*Reachability)(nil)

func (r *Reachability) arm() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.armed = true
}

// OnBrokerConnect implements kgo.HookBrokerConnect.
func (r *Reachability) OnBrokerConnect(meta kgo.BrokerMetadata, _ time.Duration, conn net.Conn, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.armed && err != nil || errors.Is(err, context.Canceled) || errors.Is(err, kgo.ErrClientClosed) {
		return
	}
	if conn != nil && adminclient.TimedOut(err) {
		err = errSilent
	}
	address := net.JoinHostPort(meta.Host, strconv.Itoa(int(meta.Port)))
	wasReachable, tried := r.reachable[address]
	r.reachable[address] = err == nil
	refusal := r.security.Classify(err)
	if refusal == nil {
		delete(r.refusals, address)
	} else if r.gaveUp != nil {
		r.refusals[address]++
		if r.refusals[address] == refusalsMax {
			r.gaveUp(fmt.Errorf("cannot connect to broker %s: %w", address, refusal))
		}
	}
	switch {
	case err == nil:
		if tried && !wasReachable {
			r.reporter.Printf("broker %s is reachable again", address)
		}
	case refusal != nil:
		if !tried || wasReachable {
			r.reporter.Printf("cannot connect to broker %s: %v", address, refusal)
		}
	case !tried && meta.NodeID >= 0 && !errors.Is(err, errSilent): // bootstrap brokers have negative IDs
		r.reporter.Printf("broker %s is unreachable (%s); retrying; if node %d is running, check its --advertise",
			address, adminclient.NetworkCause(err), meta.NodeID)
	case !tried || wasReachable:
		r.reporter.Printf("broker %s is unreachable (%s); retrying", address, adminclient.NetworkCause(err))
	}
}

// WithRetry is adminclient.Retry for RequestTimeout.
func WithRetry[R any](ctx context.Context, request func(context.Context) (R, error)) (R, error) {
	return adminclient.Retry(ctx, RequestTimeout, request)
}
