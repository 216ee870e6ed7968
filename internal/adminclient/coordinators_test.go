package adminclient_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/testutil/brokershim"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
)

type results = adminclient.Results[string, int]

func TestCoordinatorLookupSkipsANodeThatClosesConnections(t *testing.T) {
	broker := brokertest.Start(t, 1, brokertest.Settings("offsets.topic.num.partitions=1")).Addr(1)
	node := brokershim.StartClosingNode(t)
	closing := fmt.Sprintf("%s:%d", node.Host, node.Port)

	ctx := t.Context()
	set := adminclient.OneGroup("g")
	reads := map[string]func(*adminclient.Client) error{
		"members":           func(c *adminclient.Client) error { return c.GroupMembers(ctx, set)["g"].Err },
		"committed offsets": func(c *adminclient.Client) error { return c.CommittedOffsets(ctx, set)["g"].Err },
		"start offsets":     func(c *adminclient.Client) error { return c.SharePartitions(ctx, set)["g"].Err },
	}

	for name, read := range reads {
		var metClosing atomic.Bool
		dial := func(ctx context.Context, network, address string) (net.Conn, error) {
			if address == closing {
				metClosing.Store(true)
			}
			return new(clientsecurity.Config).Dialer(time.Minute)(ctx, network, address)
		}
		client, err := kgo.NewClient(kgo.SeedBrokers(closing, broker), kgo.Dialer(dial), kgo.DisableClientMetrics())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(client.Close)

		// The client takes its nodes in turn. After the working seed and the discovered node, the
		// closing seed is next.
		for _, req := range []kmsg.Request{kmsg.NewPtrMetadataRequest(), kmsg.NewPtrApiVersionsRequest()} {
			if _, err := client.Request(ctx, req); err != nil {
				t.Fatal(err)
			}
		}
		metClosing.Store(false)

		err = read(adminclient.New(client, adminclient.Timeouts{Request: time.Minute}))
		if err != nil && !errors.Is(err, adminclient.ErrNoGroup) && !errors.Is(err, kerr.GroupIDNotFound) {
			t.Errorf("read the %s: %v", name, err)
		}
		if !metClosing.Load() {
			t.Errorf("the lookup for the %s did not go to the closing node", name)
		}
	}
}

// A second deletion of a group, for example, would report that it does not exist.
func TestOnlyNamesWithoutAResponseAreRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pages [][]string
		c := &adminclient.Client{Timeouts: adminclient.Timeouts{Request: time.Minute}}
		set := adminclient.GroupSet{adminclient.AnyCoordinator: {"served", "rejected", "moved", "down"}}

		got := adminclient.AskCoordinators(t.Context(), c, kmsg.ACLOperationDescribe, set, func(_ context.Context, page []string) (results, error) {
			pages = append(pages, page)
			if len(pages) > 1 {
				return results{"moved": {Value: 2}, "down": {Value: 2}}, nil
			}
			return results{"served": {Value: 1}, "rejected": {Err: kerr.UnstableOffsetCommit}, "moved": {Err: kerr.NotCoordinator}}, &net.OpError{Op: "dial", Err: net.ErrClosed}
		})

		if len(pages) != 2 || !slices.Equal(pages[1], []string{"moved", "down"}) {
			t.Errorf("asked for %q, want one retry with moved and down", pages)
		}
		if got["served"].Value != 1 || got["moved"].Value != 2 || got["down"].Value != 2 || !errors.Is(got["rejected"].Err, kerr.UnstableOffsetCommit) {
			t.Errorf("results = %v, want the last response for each name", got)
		}
	})
}

func TestRetriesOfACoordinatorAreLimited(t *testing.T) {
	const limit = 950 * time.Millisecond // between two attempts
	down := &net.OpError{Op: "dial", Err: os.ErrDeadlineExceeded}
	type attempt struct {
		takes time.Duration
		err   error
	}

	// The last attempt of each test repeats.
	tests := map[string]struct {
		groups   int
		attempts []attempt
		want     error
		wantTime time.Duration
	}{
		"no coordinator":             {1, []attempt{{0, kerr.CoordinatorNotAvailable}}, kerr.CoordinatorNotAvailable, limit},
		"no coordinator, many pages": {1000, []attempt{{0, kerr.CoordinatorNotAvailable}}, kerr.CoordinatorNotAvailable, limit},
		"broken connection":          {1, []attempt{{0, io.EOF}, {}}, nil, adminclient.RetryInterval},
		"host that drops packets":    {1, []attempt{{10 * time.Second, down}, {}}, nil, 10*time.Second + adminclient.RetryInterval},
		"slow new coordinator":       {1, []attempt{{0, kerr.NotCoordinator}, {10 * time.Second, nil}}, nil, 10*time.Second + adminclient.RetryInterval},
		"paused coordinator":         {1, []attempt{{time.Hour, nil}}, context.DeadlineExceeded, time.Minute},
		"paused new coordinator":     {1, []attempt{{0, kerr.NotCoordinator}, {time.Hour, nil}}, kerr.NotCoordinator, time.Minute},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				set := make(adminclient.GroupSet)
				for i := range test.groups {
					set[adminclient.AnyCoordinator] = append(set[adminclient.AnyCoordinator], fmt.Sprint(i))
				}

				calls := 0
				ask := func(ctx context.Context, page []string) (results, error) {
					a := test.attempts[min(calls, len(test.attempts)-1)]
					calls++
					select {
					case <-ctx.Done():
						return nil, ctx.Err()
					case <-time.After(a.takes):
					}

					got := make(results)
					for _, group := range page {
						got[group] = adminclient.Result[int]{Err: a.err}
					}
					return got, nil
				}

				start := time.Now()
				c := &adminclient.Client{Timeouts: adminclient.Timeouts{Request: time.Minute, Coordinator: limit}}
				err := adminclient.AskCoordinators(t.Context(), c, kmsg.ACLOperationDescribe, set, ask)["0"].Err
				if took := time.Since(start); !errors.Is(err, test.want) || took != test.wantTime {
					t.Errorf("result = %v after %v, want %v after %v", err, took, test.want, test.wantTime)
				}
				if err != nil && !adminclient.OutcomeUnknown(err) {
					t.Errorf("%v says that no attempt had an effect", err)
				}
			})
		})
	}
}
