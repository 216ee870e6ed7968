//go:build integration

package nodesim

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	retainedTooLong rule = "a record outlasts its retention"
	notExpired      rule = "something that should have expired is still there"
	expiredSoon     rule = "something has expired too soon"
)

// The default ages, and by how much an expiry may be late. The clocks move by a quarter of a day at
// once, several steps follow each other, and log time leaves out the outages.
const (
	week       = 7 * day
	expiryLate = 2 * day
	// recentDays is the number of days whose producers and idempotency keys may remain.
	recentDays = int((day + expiryLate) / day)
)

// checkExpired asks the cluster for all that the jobs have left behind, at the end of a day.
func (y *years) checkExpired() {
	for _, topic := range slices.Sorted(maps.Keys(y.written)) {
		if topic != accountsTopic {
			y.checkRetention(topic)
		}
	}
	y.checkAccounts()
	y.checkProducers(eventsTopic, 2*recentDays)
	y.checkProducers(slowIdempotent, 1)
	y.checkKeys()

	groups := y.listGroups()
	y.checkNames(groups, "batch", 6, 9)
	y.checkNames(groups, "classic", 0, 9)
	y.checkNames(groups, "consumer", 0, 9)
	y.checkNames(groups, "queue", namesLast, namesLast)
	y.checkNames(y.listTransactions(), "transactor", 6, 9)
}

func (y *years) listGroups() (names []string) {
	askAll(y, &kmsg.ListGroupsRequest{Version: 5}, func(r *kmsg.ListGroupsResponse) int16 {
		for _, g := range r.Groups {
			names = append(names, g.Group)
		}
		return r.ErrorCode
	})
	return names
}

func (y *years) listTransactions() (ids []string) {
	askAll(y, &kmsg.ListTransactionsRequest{Version: 1, DurationFilterMillis: -1}, func(r *kmsg.ListTransactionsResponse) int16 {
		for _, t := range r.TransactionStates {
			ids = append(ids, t.TransactionalID)
		}
		return r.ErrorCode
	})
	return ids
}

// checkNames requires the names of a kind from the last few days, and allows none from before the
// last most days.
func (y *years) checkNames(names []string, kind string, least, most int) {
	for _, name := range names {
		number, ofKind := strings.CutPrefix(name, kind+"-")
		if made, _ := strconv.Atoi(number); ofKind && y.today-made > most {
			y.violate(notExpired, "%s exists on day %d", name, y.today)
		}
	}
	for made := y.today - least; made < y.today; made++ {
		if !slices.Contains(names, named(kind, made)) {
			y.violate(expiredSoon, "%s is gone on day %d", named(kind, made), y.today)
		}
	}
}

// checkRetention allows a record to stay for segment.ms and then for retention.ms.
func (y *years) checkRetention(topic string) {
	start := y.listOffset(topic, -2)
	for _, r := range y.written[topic] {
		switch age := y.age() - r.at; {
		case r.offset >= start && age > 2*week+expiryLate:
			y.violate(retainedTooLong, "%s has offset %d after %d days", topic, r.offset, age/day)
		case r.offset < start && age < week:
			y.violate(expiredSoon, "%s has lost offset %d after %d days", topic, r.offset, age/day)
		}
	}
	y.written[topic] = slices.DeleteFunc(y.written[topic], func(r writtenRecord) bool { return r.offset < start })
}

func (y *years) listOffset(topic string, timestamp int64) (offset int64) {
	ask(y, rawclient.ListOffsetsRequest(7, rawclient.Topic{Name: topic}, 0, timestamp), func(r *kmsg.ListOffsetsResponse) int16 {
		offset = r.Topics[0].Partitions[0].Offset
		return r.Topics[0].Partitions[0].ErrorCode
	})
	return offset
}

// checkAccounts reads the compacted topic. A tombstone waits for its segment to roll and be cleaned,
// which the dirty ratio can delay by one more segment, and then for delete.retention.ms.
func (y *years) checkAccounts() {
	delete(y.written, accountsTopic)

	var keys []string
	for next, end := int64(0), y.listOffset(accountsTopic, -1); next < end && !y.failed(); {
		req := rawclient.FetchRequest(13, rawclient.Topic{ID: y.ids[accountsTopic]}, 0, batch.Offset(next), 0)
		ask(y, req, func(r *kmsg.FetchResponse) int16 {
			p := &r.Topics[0].Partitions[0]
			if p.ErrorCode == 0 {
				var got kgo.FetchPartition
				got, next = kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Offset: next}, p, kgo.DefaultDecompressor(), nil)
				got.EachRecord(func(r *kgo.Record) { keys = append(keys, string(r.Key)) })
			}
			return p.ErrorCode
		})
	}
	y.checkNames(keys, "account", namesLast, namesLast+int((2*week+day+expiryLate)/day))
}

func (y *years) checkProducers(topic string, most int) {
	req := &kmsg.DescribeProducersRequest{Topics: []kmsg.DescribeProducersRequestTopic{{Topic: topic, Partitions: []int32{0}}}}
	ask(y, req, func(r *kmsg.DescribeProducersResponse) int16 {
		p := r.Topics[0].Partitions[0]
		if count := len(p.ActiveProducers); count > most {
			y.violate(notExpired, "%s has %d producers on day %d", topic, count, y.today)
		}
		return p.ErrorCode
	})
}

// checkKeys allows the idempotency keys of the default window and of a few days more. Each day has one.
func (y *years) checkKeys() {
	replica, open := y.machines[veteran].process.Load().broker.Load().Node.Partition(y.ids[paymentsTopic], 0)
	if !open {
		y.fail("%v has no replica of %s", veteran, paymentsTopic)
	} else if held := replica.Status().KeysHeld; held > 30+int64(recentDays) {
		y.violate(notExpired, "%s has %d idempotency keys on day %d", paymentsTopic, held, y.today)
	}
}
