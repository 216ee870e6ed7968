package adminclient_test

import (
	"context"
	"errors"
	"fmt"
	"net"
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

		got := adminclient.AskCoordinators(t.Context(), c, set, func(_ context.Context, page []string) (results, error) {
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

func TestCoordinatorTimeoutEndsRetriesButNoAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &adminclient.Client{Timeouts: adminclient.Timeouts{Request: time.Minute, Coordinator: time.Second}}
		set := adminclient.OneGroup("g")

		start := time.Now()
		missing := adminclient.AskCoordinators(t.Context(), c, set, func(context.Context, []string) (results, error) {
			return results{"g": {Err: kerr.CoordinatorNotAvailable}}, nil
		})["g"]
		if waited := time.Since(start); waited != time.Second || !errors.Is(missing.Err, kerr.CoordinatorNotAvailable) {
			t.Errorf("without a coordinator: %v after %v, want its error after a second", missing.Err, waited)
		}

		slow := adminclient.AskCoordinators(t.Context(), c, set, func(ctx context.Context, _ []string) (results, error) {
			time.Sleep(10 * time.Second)
			return results{"g": {Err: ctx.Err()}}, nil
		})["g"]
		if slow.Err != nil {
			t.Errorf("with a slow coordinator: %v", slow.Err)
		}
	})
}
