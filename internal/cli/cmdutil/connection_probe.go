package cmdutil

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
)

const (
	// advertisedTimeout limits the checks of an advertised address. It outlasts a DNS lookup whose
	// first attempt is lost.
	advertisedTimeout = 6 * time.Second
	// An advertised address that fails at once is tried advertisedAttempts times, advertisedPause
	// apart, because a proxy or DNS record may come up later than the node behind it.
	advertisedAttempts = 4
	advertisedPause    = 500 * time.Millisecond
	// refusalGrace is how long other bootstrap brokers may take after one has refused the client.
	refusalGrace = 3 * time.Second
)

// errSilent describes a node that has bound its port, but does not serve clients.
var errSilent = errors.New("the connection is accepted, but the node does not respond yet: it is starting, waiting for its peers or at a connection limit")

// nodeIdentity is what a node reports about itself.
type nodeIdentity struct {
	cluster    string
	id         int32
	advertised string // empty if it is unknown which node of the cluster responded
	alone      bool   // the cluster lists no other node
}

// needsRedirect reports whether the command uses seed in place of the advertised address. A node in a
// container advertises the port that is published on the host, which need not exist inside. That
// cannot be corrected for the other nodes of a cluster.
func (n nodeIdentity) needsRedirect(seed string) bool { return n.alone && inContainerOf(seed) }

// inContainerOf reports whether the command runs in the image, beside the node at seed.
func inContainerOf(seed string) bool {
	host, _, _ := net.SplitHostPort(seed)
	return os.Getenv(config.DefaultListenEnv) != "" && (host == "localhost" || net.ParseIP(host).IsLoopback())
}

// probeFunc asks the node at address for its identity. It returns errSilent if the connection was
// accepted, and was closed or reached the deadline of ctx without a response.
type probeFunc func(ctx context.Context, address string) (nodeIdentity, error)

// probe implements probeFunc with a connection of its own.
func (b Brokers) probe(ctx context.Context, address string) (nodeIdentity, error) {
	dial := b.dial
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	var accepted atomic.Bool
	client, err := kgo.NewClient(append(b.Security.Options(), kgo.SeedBrokers(address), kgo.ClientID("oncemq"), kgo.DisableClientMetrics(),
		kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := dial(ctx, network, address)
			if err != nil {
				return nil, err
			}
			accepted.Store(true)
			return b.Security.Secure(ctx, conn, address)
		}))...)
	if err != nil {
		return nodeIdentity{}, err
	}
	defer client.Close()
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{}
	node := client.SeedBrokers()[0]
	response, err := request.RequestWith(ctx, node)
	switch {
	case adminclient.TimedOut(err) && accepted.Load():
		return nodeIdentity{}, errSilent
	case err != nil:
		if refusal := b.Security.Explain(ctx, address, err); refusal != nil {
			err = refusal
		} else if clientsecurity.NeedsExamination(err) { // a node that waits for long closes connections
			err = errSilent
		}
		return nodeIdentity{}, err
	}
	// A OnceMQ node reports itself as the controller. Kafka reports any broker.
	identity := nodeIdentity{id: response.ControllerID, alone: len(response.Brokers) == 1}
	if response.ClusterID != nil {
		identity.cluster = *response.ClusterID
	}
	for _, other := range response.Brokers {
		advertised := net.JoinHostPort(other.Host, strconv.Itoa(int(other.Port)))
		if other.NodeID == identity.id && (advertised == address || len(response.Brokers) == 1 || hasNodeID(ctx, node, other.NodeID)) {
			identity.advertised = advertised
		}
	}
	return identity, nil
}

// hasNodeID reports whether node is known to have the ID. A broker describes only its own configs.
func hasNodeID(ctx context.Context, node *kgo.Broker, id int32) bool {
	ctx, cancel := context.WithTimeout(ctx, adminclient.HedgeAfter)
	defer cancel()
	request := kmsg.NewPtrDescribeConfigsRequest()
	request.Resources = []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: strconv.Itoa(int(id)), ConfigNames: []string{"node.id"}},
	}
	response, err := request.RequestWith(ctx, node)
	return err == nil && len(response.Resources) == 1 && response.Resources[0].ErrorCode == 0
}

// firstResponder returns the index and identity of the first of brokers that responds. It asks all
// at once, so that a silent one does not use up RequestTimeout.
func firstResponder(ctx context.Context, probe probeFunc, brokers []string) (int, nodeIdentity, error) {
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	type outcome struct {
		index    int
		identity nodeIdentity
		err      error
	}
	outcomes := make(chan outcome, len(brokers))
	for i, address := range brokers {
		go func() {
			identity, err := probe(ctx, address)
			outcomes <- outcome{i, identity, err}
		}()
	}
	failures := make([]error, len(brokers))
	for range brokers {
		o := <-outcomes
		if o.err == nil {
			return o.index, o.identity, nil
		}
		if _, refused := errors.AsType[*clientsecurity.Error](o.err); refused {
			// The others will most likely refuse too, so a silent one is not awaited for long.
			defer time.AfterFunc(refusalGrace, cancel).Stop()
		}
		failures[o.index] = o.err
	}
	return 0, nodeIdentity{}, connectError(brokers, failures)
}

// RefusedError reports a broker whose port does not fit the client's security properties.
type RefusedError struct {
	address string
	refusal *clientsecurity.Error
	Hint    string // where to set the properties
}

func (e *RefusedError) Error() string {
	return fmt.Sprintf("cannot connect to %s: %v\n%s", e.address, e.refusal, e.Hint)
}

func (e *RefusedError) Unwrap() error { return e.refusal }

// connectError explains why none of brokers responded. failures has the error of each.
func connectError(brokers []string, failures []error) error {
	causes := make([]string, len(brokers))
	for i, err := range failures {
		if refusal, ok := errors.AsType[*clientsecurity.Error](err); ok {
			return &RefusedError{brokers[i], refusal, "connection properties come from --command-config FILE or a profile; see `oncemq profile --help`"}
		}
		causes[i] = brokers[i] + ": " + adminclient.NetworkCause(err)
	}
	if slices.ContainsFunc(failures, func(err error) bool { return errors.Is(err, context.Canceled) }) {
		return ErrInterrupted
	}
	list := errors.New(strings.Join(causes, "; "))
	if slices.Contains(failures, errSilent) {
		return fmt.Errorf("no response from %w\nsee the node's log: a cluster serves clients once a majority is up, "+
			"and at its first start once all --founders are", list)
	}
	return fmt.Errorf("cannot reach a broker at %w\nstart one with `oncemq serve`, or use -b HOST:PORT", list)
}

// checkAdvertised returns an error if the node that responded at seed cannot be reached at the
// address that it advertises.
//
// Clients send most requests to the advertised address. If a node in a container responds at
// localhost:9092 but advertises oncemq:9092, which only other containers resolve, a command would
// connect and then retry until its timeout. A node that is restarting or has failed is unreachable
// at both addresses, so a failure counts only if the same node responds at seed before and after
// it.
func checkAdvertised(ctx context.Context, probe probeFunc, seed string, node nodeIdentity) error {
	if node.advertised == "" || node.advertised == seed || node.needsRedirect(seed) {
		return nil
	}
	attempts, cancel := context.WithTimeout(ctx, advertisedTimeout)
	defer cancel()
	for attempt := 1; ; attempt++ {
		found, err := probe(attempts, node.advertised)
		switch {
		case err == nil && found.cluster == node.cluster, errors.Is(err, errSilent), ctx.Err() != nil:
			return nil
		case err == nil:
			err = errors.New("a broker of another cluster responds there")
		}
		if _, again, err := firstResponder(ctx, probe, []string{seed}); err != nil || again != node {
			return nil
		}
		if attempt < advertisedAttempts {
			if delay.Sleep(attempts, advertisedPause) {
				continue
			}
		}
		advice := "restart the node with --advertise HOST:PORT set to an address at which clients reach it"
		if inContainerOf(seed) {
			advice = "if that is a published port, run this command on the host, or give the nodes a --listener for containers and pass it to -b"
		}
		return fmt.Errorf("node %d responds at %s, but tells clients to connect to %s: %w\n%s",
			node.id, seed, node.advertised, errors.New(adminclient.NetworkCause(err)), advice)
	}
}
