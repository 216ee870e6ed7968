//go:build integration

package broker_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
)

const byKey = "share.order=key"

var queuePartition = adminapi.GroupPartition{Group: shareGroup, Topic: queueTopic}

// charge returns a record whose value is its key, a hyphen and a number.
func charge(value string) *kgo.Record {
	customer, _, _ := strings.Cut(value, "-")
	return kgo.KeyStringRecord(customer, value)
}

func (c *shareCluster) produceCharges(values ...string) {
	c.t.Helper()
	var records []*kgo.Record
	for _, value := range values {
		records = append(records, charge(value))
	}
	c.produce(c.kafka, records...)
}

// operator returns a client like that of the commands, which first asks one node.
func (c *shareCluster) operator(node int) *adminclient.Client {
	client := c.client(append(adminclient.Options(), kgo.SeedBrokers(c.Addr(node)))...)
	return adminclient.New(client, adminclient.Timeouts{Request: 10 * time.Second, Leader: 5 * time.Second, Retry: 5 * time.Second})
}

// wantHolds waits until the held keys are as wanted, each as KEY@OFFSET/RETRIES+WAITING.
func (c *shareCluster) wantHolds(operator *adminclient.Client, want string) (page adminapi.HoldPage) {
	c.t.Helper()
	c.await(func() string {
		var err error
		page, err = operator.Holds(c.t.Context(), adminapi.HoldsArguments{GroupPartition: queuePartition, Limit: 10, Keys: true})
		c.must(err)

		var got []string
		for _, h := range page.Holds {
			got = append(got, fmt.Sprintf("%s@%d/%d+%d", h.Key, h.Offset, h.Retries, h.Waiting))
		}
		return fmt.Sprint(got)
	}, "["+want+"]")
	return page
}

// workInOrder is work that returns the values in the order of their deliveries.
func (c *shareCluster) workInOrder(d time.Duration, decide func(value string) kgo.AckStatus) (got []string) {
	c.work(d, func(value string) kgo.AckStatus {
		got = append(got, value)
		return decide(value)
	})
	return got
}

func ofCustomer(values []string, customer string) string {
	others := func(value string) bool { return !strings.HasPrefix(value, customer+"-") }
	return strings.Join(slices.DeleteFunc(slices.Clone(values), others), " ")
}

func rejectZeros(value string) kgo.AckStatus {
	if strings.HasSuffix(value, "-0") {
		return kgo.AckReject
	}
	return kgo.AckAccept
}

func TestCustomersAreChargedInOrderAfterAFailureAtTheProvider(t *testing.T) {
	customers := []string{"ann", "bob", "eve", "joe"}
	withShareCluster(t, func(t *testing.T, c *shareCluster) {
		c.configureGroup(byKey, "share.retry.backoff.ms=5000", "share.fetch.max.records=2")
		c.create(queueTopic, [][]int32{{1, 2, 3}, {2, 3, 1}})
		for n := range 10 {
			for i, customer := range customers {
				r := charge(fmt.Sprint(customer, "-", n))
				r.Partition = int32(i % 2)
				c.produce(c.kafka, r)
			}
		}

		var mu sync.Mutex
		var charged []string
		failed := false
		provider := func(value string) kgo.AckStatus {
			pass(10 * time.Millisecond)
			mu.Lock()
			defer mu.Unlock()

			if value == "ann-1" && !failed {
				failed = true
				return kgo.AckRelease
			}
			charged = append(charged, value)
			return kgo.AckAccept
		}

		var workers sync.WaitGroup
		for range 3 {
			workers.Go(func() { c.work(20*time.Second, provider) })
		}
		workers.Wait()

		for _, customer := range customers {
			if got, want := ofCustomer(charged, customer), strings.Join(numbered(customer+"-", 10), " "); got != want {
				t.Errorf("charges = %s, want %s", got, want)
			}
		}
		if at := slices.Index(charged, "ann-1"); at != 31 {
			t.Errorf("the failed charge has followed %d others, want all that did not wait for it: %v", at, charged)
		}
	})
}

func TestHeldKeyIsShownUntilItIsRetriedOrSkipped(t *testing.T) {
	withShareCluster(t, func(t *testing.T, c *shareCluster) {
		c.configureGroup(byKey, useLetters, copyRecords, "share.delivery.count.limit=2")
		c.create(letterTopic, [][]int32{{2}}, takesLetters)
		c.create(queueTopic, [][]int32{{1, 2, 3}})
		c.produceCharges("ann-0", "bob-0", "ann-1", "eve-1", "ann-2", "bob-1")
		got := c.workInOrder(20*time.Second, func(value string) kgo.AckStatus {
			if value == "bob-0" {
				return kgo.AckRelease
			}
			return rejectZeros(value)
		})
		if want := []string{"ann-0", "bob-0", "eve-1", "bob-0"}; !slices.Equal(got, want) {
			t.Errorf("deliveries = %v, want %v", got, want)
		}

		// Another leader shows the same.
		c.Restart(1)
		operator := c.operator(3)
		page := c.wantHolds(operator, "ann@0/0+2 bob@1/0+1")
		if held, blocked := c.series("held_keys", shareGroup), c.series("blocked_records", shareGroup); held != "0=2" || blocked != "0=3" {
			t.Errorf("held keys = %s and blocked records = %s, want 2 and 3", held, blocked)
		}
		p := operator.SharePartitions(t.Context(), adminclient.OneGroup(shareGroup))[shareGroup].Value[0]
		if p.Held != 2 || p.Blocked != 3 || *p.Lag != 5 || !p.Ordered || p.Stopped != "" {
			t.Errorf("description = %+v, want 2 held keys and 3 records behind them", p)
		}

		resolve := func(skip bool, head adminapi.Head, want share.Resolved) {
			t.Helper()
			a := adminapi.ResolveArguments{GroupPartition: queuePartition, StateID: page.StateID, Skip: skip, Heads: []adminapi.Head{head}}
			if got, err := operator.Resolve(t.Context(), a); err != nil || got.Results[0] != want {
				t.Fatalf("%+v: result = %+v, %v, want %d", a, got, err, want)
			}
		}

		// A decision about the first failure does not apply to the second.
		resolve(false, page.Holds[0].Head, share.Applied)
		c.work(5*time.Second, rejectZeros)
		again := c.wantHolds(operator, "ann@0/1+2 bob@1/0+1")
		resolve(true, page.Holds[0].Head, share.NotHeld)

		resolve(false, again.Holds[0].Head, share.Applied)
		resolve(true, again.Holds[1].Head, share.Applied)
		got = c.workInOrder(5*time.Second, acceptAll)
		if ofCustomer(got, "ann") != "ann-0 ann-1 ann-2" || ofCustomer(got, "bob") != "bob-1" {
			t.Errorf("deliveries = %v, want all of ann, and bob-1", got)
		}
		c.wantLag(shareGroup, "0=0")
		c.wantLetters(letterTopic, "0:ann-0 1:bob-0 0:ann-0")
	})
}

// Two operators decide differently about each key, while the leader is cut off at one step of their
// requests after another. Only one decision may count.
func TestRetryAndSkipRaceWithAFailover(t *testing.T) {
	const hop = 10 * time.Millisecond
	withShareCluster(t, func(t *testing.T, c *shareCluster) {
		c.configureGroup(byKey)
		queue := c.create(queueTopic, [][]int32{{1, 2, 3}})
		var links []memnet.Link
		for _, l := range [][2]int{{1, 2}, {2, 1}, {1, 3}, {3, 1}, {2, 3}, {3, 2}} {
			links = append(links, memnet.Link{c.Config(l[0]).PeerListen, c.Config(l[1]).PeerListen})
		}
		c.net.SetFault(memnet.Fault{Latency: hop}, links...)

		repeated := 0
		for step := range 10 {
			customer := fmt.Sprint("c", step)
			c.produceCharges(customer+"-0", customer+"-1")
			c.work(3*time.Second, rejectZeros)
			leader := int(c.Broker(1).Node().Leadership(queue, 0).Leader)
			retrier, skipper := c.operator(leader%3+1), c.operator((leader+1)%3+1)
			page := c.wantHolds(retrier, fmt.Sprintf("%s@%d/0+1", customer, 2*step))

			var retry, skip adminclient.Resolved
			var deciding sync.WaitGroup
			decide := func(operator *adminclient.Client, skips bool, result *adminclient.Resolved) {
				var err error
				heads := []adminapi.Head{page.Holds[0].Head}
				a := adminapi.ResolveArguments{GroupPartition: queuePartition, StateID: page.StateID, Skip: skips, Heads: heads}
				if *result, err = operator.Resolve(t.Context(), a); err != nil {
					t.Errorf("step %d: %+v: %v", step, a, err)
				}
			}
			deciding.Go(func() { decide(retrier, false, &retry) })
			deciding.Go(func() { decide(skipper, true, &skip) })

			pass(time.Duration(step)*hop + hop/2)
			c.net.Isolate(c.Config(leader).PeerListen)
			deciding.Wait()
			c.net.Reconnect(c.Config(leader).PeerListen)
			if pass(5 * time.Second); t.Failed() {
				return
			}

			got := ofCustomer(c.workInOrder(5*time.Second, acceptAll), customer)
			winner, loser := skip, retry
			if got == customer+"-0 "+customer+"-1" {
				winner, loser = retry, skip
			} else if got != customer+"-1" {
				t.Fatalf("step %d: deliveries = %q, want those after a retry or a skip", step, got)
			}
			if loser.Results[0] != share.NotHeld || winner.Results[0] != share.Applied && !winner.Repeated {
				t.Fatalf("step %d: deliveries = %q after the retry %+v and the skip %+v", step, got, retry, skip)
			}
			if winner.Results[0] == share.NotHeld {
				repeated++
			}
		}

		if repeated == 0 {
			t.Error("no failover has come between a decision's commit and its reply")
		}
		c.wantLag(shareGroup, "0=0")
	})
}

// The partition's leader is cut off from the other nodes but not from its worker, so only the end of its
// lease stops it.
func TestPauseStopsDeliveriesAndUsesNoAttempts(t *testing.T) {
	withShareCluster(t, func(t *testing.T, c *shareCluster) {
		c.configureGroup("share.retry.backoff.ms=200", "share.retry.backoff.max.ms=200")
		isolated := int(c.coordinator())%3 + 1
		c.create(queueTopic, [][]int32{{int32(isolated)}})
		c.produceValues("failing")

		var mu sync.Mutex
		attempts := map[int32]time.Time{}
		worker := c.client(kgo.ShareGroup(shareGroup), kgo.ConsumeTopics(queueTopic))
		ctx, stop := context.WithCancel(t.Context())
		var working sync.WaitGroup
		working.Go(func() {
			for ctx.Err() == nil {
				worker.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
					mu.Lock()
					defer mu.Unlock()
					attempts[r.DeliveryCount()] = time.Now()
					r.Ack(kgo.AckRelease)
				})
			}
		})

		pass(5 * time.Second)
		operator := c.operator(isolated%3 + 1)
		c.net.Isolate(c.Config(isolated).PeerListen)
		c.await(func() string {
			return fmt.Sprint(operator.AlterGroupConfigs(ctx, shareGroup, map[string]string{"share.paused": "true"}, nil, false))
		}, "<nil>")
		paused := time.Now()
		pass(10 * time.Second)
		c.net.Reconnect(c.Config(isolated).PeerListen)
		c.Restart(isolated)
		c.await(c.metrics(isolated), `oncemq_share_group_stopped{group="billing",partition="0",reason="paused",topic="payments"} 1`)
		pass(time.Minute)

		resumed := time.Now()
		_, err := operator.SetPaused(ctx, shareGroup, false)
		c.must(err)
		pass(5 * time.Second)
		stop()
		working.Wait()

		counts := slices.Sorted(maps.Keys(attempts))
		for i, count := range counts {
			if at := attempts[count]; int(count) != i+1 || at.After(paused) && at.Before(resumed) {
				t.Fatalf("delivery %d has the count %d, %v after the pause", i+1, count, at.Sub(paused))
			}
		}
		if len(counts) < 2 || attempts[1].After(paused) || attempts[counts[len(counts)-1]].Before(resumed) {
			t.Errorf("deliveries = %v, want some before %v and after %v", attempts, paused, resumed)
		}
	})
}
