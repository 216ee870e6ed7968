package cmdutil

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/internal/testutil/escapetest"
)

// silent is the probe of a node that accepts the connection and does not respond.
func silent(ctx context.Context) (nodeIdentity, error) {
	<-ctx.Done()
	return nodeIdentity{}, errSilent
}

func TestFirstResponderPassesOverSilentNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		probe := func(ctx context.Context, address string) (nodeIdentity, error) {
			switch address {
			case "waiting:1":
				return silent(ctx)
			case "down:1":
				return nodeIdentity{}, syscall.ECONNREFUSED
			}
			return nodeIdentity{id: 3}, nil
		}
		if i, node, err := firstResponder(t.Context(), probe, []string{"waiting:1", "down:1", "up:1"}); i != 2 || node.id != 3 || err != nil {
			t.Errorf("firstResponder = %d, %+v, %v, want the third", i, node, err)
		}
		_, _, err := firstResponder(t.Context(), probe, []string{"down:1", "waiting:1"})
		if want := "down:1: connection refused; waiting:1: " + errSilent.Error(); err == nil ||
			!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "oncemq serve") {
			t.Errorf("error = %v, want %q and no advice to start a broker", err, want)
		}
	})
}

// expiring is a context whose deadline passes when the embedded one is canceled.
type expiring struct{ context.Context }

func (c expiring) Err() error {
	if c.Context.Err() != nil {
		return context.DeadlineExceeded
	}
	return nil
}

func (expiring) Value(any) any { return nil } // hides the embedded context's cause

func TestConnectReportsANodeThatDoesNotRespondYet(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	ctx, expire := context.WithCancel(t.Context())
	go func() {
		defer expire()
		if conn, err := l.Accept(); err == nil {
			t.Cleanup(func() { _ = conn.Close() })
			_, _ = conn.Read(make([]byte, 1))
		}
	}()
	if _, err := Connect(expiring{ctx}, Brokers{Addresses: []string{l.Addr().String()}}, nil); err == nil || !strings.Contains(err.Error(), "starting, waiting for its peers") {
		t.Errorf("error = %v, want one about a starting node", err)
	}
}

func TestCheckAdvertised(t *testing.T) {
	node := nodeIdentity{"cluster", 2, "advertised:1", false}
	type behavior = func(ctx context.Context, since time.Duration) (nodeIdentity, error)
	responds := func(as nodeIdentity) behavior {
		return func(context.Context, time.Duration) (nodeIdentity, error) { return as, nil }
	}
	refusesUntil := func(back time.Duration) behavior {
		return func(_ context.Context, since time.Duration) (nodeIdentity, error) {
			if since < back {
				return nodeIdentity{}, syscall.ECONNREFUSED
			}
			return node, nil
		}
	}
	dropsPackets := func(ctx context.Context, _ time.Duration) (nodeIdentity, error) {
		<-ctx.Done()
		return nodeIdentity{}, ctx.Err()
	}
	up, down := responds(node), refusesUntil(time.Hour)
	for name, c := range map[string]struct {
		seed, advertised behavior
		cause            string // empty: no error
	}{
		"another name for the node":   {up, up, ""},
		"the node fails":              {down, down, ""},
		"the node's machine fails":    {dropsPackets, dropsPackets, ""},
		"a load balancer fails over":  {responds(nodeIdentity{"cluster", 3, "third:1", false}), down, ""},
		"a proxy follows the restart": {up, refusesUntil(time.Second), ""},
		"the node is slow":            {up, func(ctx context.Context, _ time.Duration) (nodeIdentity, error) { return silent(ctx) }, ""},
		"wrong port":                  {up, down, "connection refused"},
		"wrong network":               {up, dropsPackets, "timed out"},
		"wrong cluster":               {up, responds(nodeIdentity{cluster: "other"}), "a broker of another cluster"},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			err := checkAdvertised(t.Context(), func(ctx context.Context, address string) (nodeIdentity, error) {
				if address == node.advertised {
					return c.advertised(ctx, time.Since(start))
				}
				return c.seed(ctx, time.Since(start))
			}, "seed:1", node)
			want := "node 2 responds at seed:1, but tells clients to connect to advertised:1: " + c.cause
			if (err != nil) != (c.cause != "") || err != nil && (!strings.Contains(err.Error(), want) || time.Since(start) > advertisedTimeout) {
				t.Errorf("%s: error = %v after %v, want cause %q", name, err, time.Since(start), c.cause)
			}
		})
	}
}

// A node that was never reached may advertise a wrong address; one that was reached does not.
func TestUnreachableNodeIsReportedOnce(t *testing.T) {
	var stderr strings.Builder
	r := &Reachability{reporter: &Reporter{w: &stderr}, reachable: make(map[string]bool), armed: true}
	refused := fmt.Errorf("dial: %w", syscall.ECONNREFUSED)
	for _, err := range []error{refused, refused, nil, nil, refused, errors.New("again")} {
		r.OnBrokerConnect(kgo.BrokerMetadata{NodeID: 2, Host: "b", Port: 1}, 0, nil, err)
	}
	want := "oncemq: broker b:1 is unreachable (connection refused); retrying; if node 2 is running, check its --advertise\n" +
		"oncemq: broker b:1 is reachable again\noncemq: broker b:1 is unreachable (connection refused); retrying\n"
	if stderr.String() != want {
		t.Errorf("stderr:\n%swant:\n%s", stderr.String(), want)
	}
}

func TestHostOfBrokerStaysText(t *testing.T) {
	var stderr strings.Builder
	reach := &Reachability{reporter: &Reporter{w: &stderr}, reachable: make(map[string]bool), armed: true}
	reach.OnBrokerConnect(kgo.BrokerMetadata{Host: escapetest.Hostile}, 0, nil, errors.New(escapetest.Hostile))
	escapetest.CheckEscaped(t, "broker host", stderr.String())
}

func TestParseBrokers(t *testing.T) {
	for text, want := range map[string]string{
		"127.0.0.1:9092": "127.0.0.1:9092", "broker": "broker:9092", "a:1,b:2": "a:1 b:2", " a:1 , b ": "a:1 b:9092",
		"[::1]:9093": "[::1]:9093", "::1": "[::1]:9092", "[::1]": "[::1]:9092",
	} {
		if got, err := producerconfig.ParseBrokers(text, clientsecurity.Plaintext); err != nil || strings.Join(got, " ") != want {
			t.Errorf("ParseBrokers(%q) = %q, %v, want %q", text, got, err, want)
		}
	}
	for _, text := range []string{"", ",", "a,", "a:", ":9092", "a:0", "a:65536", "a:b", "a:1:2", "http://a:1", "a b"} {
		if got, err := producerconfig.ParseBrokers(text, clientsecurity.Plaintext); err == nil {
			t.Errorf("ParseBrokers(%q) = %q, want an error", text, got)
		}
	}
}

// When retries run out, LEADER_NOT_AVAILABLE becomes an error that says what to check.
func TestLeaderNotAvailableIsExplained(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := WithRetry(ctx, func(context.Context) (int, error) {
		return 0, fmt.Errorf("list offsets: %w", kerr.LeaderNotAvailable)
	})
	if !errors.Is(err, adminclient.ErrNoLeader) {
		t.Errorf("error = %v, want %v", err, adminclient.ErrNoLeader)
	}
}
