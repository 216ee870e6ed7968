//go:build integration

package nodesim

import (
	"cmp"
	"flag"
	"fmt"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

var transactionSeeds = flag.Uint64("transaction-seeds", 1, "number of seeds that TestTransactionSeeds runs")

const (
	countedTopic      = "counts"
	countedPartitions = 2
	// counters is the number of transactional IDs. Those with an odd index have old clients.
	counters           = 4
	transactionTimeout = 5 * time.Second
	// readCommitted is the isolation level of a fetch.
	readCommitted = 1
)

// counter is a transactional ID, and the consumer group of the same name. Each of its transactions
// adds 1 to the group's offset, and writes the result to every partition. If they are atomic, a
// read_committed consumer therefore gets each number up to the offset once and in order.
type counter struct {
	*workload
	name         string
	old          bool
	acknowledged atomic.Int64 // a number whose commit has succeeded
}

// instance is a producer of a counter. After any failure, the application starts another.
type instance struct {
	*counter
	id       int64
	epoch    int16
	sequence batch.Sequence
	nodes    map[string]nodeID // that last accepted each kind of request
}

// Transactions of old and new clients, with offsets and zombies, stay atomic under random faults.
func TestTransactionSeeds(t *testing.T) {
	t.Parallel()
	for seed := *firstSeed; seed < *firstSeed+*transactionSeeds && !t.Failed(); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runTransactionSeed(t, seed) })
		})
	}
}

func runTransactionSeed(t *testing.T, seed uint64) {
	d, c := newRNG(seed), newCluster(seed)
	c.overrides = map[string]string{
		"transaction.state.log.num.partitions": "3",
		"log.message.timestamp.after.max.ms":   formatRetention(365 * day), // for the node with a wrong clock
	}
	w := &workload{cluster: c, until: faultPeriod / 2}
	n := &nemesis{workload: w, misconfigured: d.node(), counts: map[string]int{}}
	n.startNodes(d.fork(), staticSettings{records: forever, offsets: 7 * day})
	c.awaitCoordinator(busyGroups[0])
	c.eventually(countedTopic+" is created", func() bool {
		o := c.createTopicAs(1, countedTopic, topicSpec{retention: forever, extraAge: time.Hour, replicas: spread(countedPartitions)})
		return o.ok() || o.code == kerr.TopicAlreadyExists.Code
	})
	c.enableTransactions()
	var all []*counter
	for i := range counters {
		k := &counter{workload: w, name: fmt.Sprint("counter", i), old: i%2 == 1}
		all = append(all, k)
		w.spawn(d, func(d rng) {
			for ; w.active(); pause(d.between(0, time.Second)) {
				k.run(d)
			}
		})
		w.every(d, 10*time.Second, k.run) // makes a zombie of the running instance
	}
	w.every(d, 2*time.Second, func(d rng) { c.readCounters(d.node(), d.Int32N(countedPartitions)) })
	n.start(d)
	w.clients.Wait()
	c.note("all faults have ended")
	for _, k := range all {
		t.Logf("%s has reached %d", k.name, k.checkFinal())
	}
	c.finish(t, fmt.Sprint("seed ", seed))
}

func (c *cluster) enableTransactions() {
	alter := &kmsg.IncrementalAlterConfigsRequest{Version: 1, Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeBroker,
		Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "transactions.enable", Value: new("true")}},
	}}}
	for _, id := range nodes {
		c.eventually(id.String()+" finds a transaction coordinator", func() bool {
			c.roundtrip(id, alter)
			resp, _ := c.roundtrip(id, &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorType: 1, CoordinatorKey: "counter0"})
			r, ok := resp.(*kmsg.FindCoordinatorResponse)
			return ok && r.ErrorCode == 0
		})
	}
}

// untilAccepted repeats a request on each node in turn, and reports whether it has succeeded. It
// gives up after a fatal error or a while. code returns the error code of a response.
func untilAccepted[R kmsg.Response](p *instance, kind string, req kmsg.Request, code func(R) int16) bool {
	to := cmp.Or(p.nodes[kind], 1)
	for deadline := p.now() + 2*transactionTimeout; p.now() < deadline; to = to.next() {
		if resp, _ := p.roundtrip(to, req); resp != nil {
			switch err := kerr.ErrorForCode(code(resp.(R))); {
			case err == nil:
				p.nodes[kind] = to
				return true
			case err == kerr.ProducerFenced, err == kerr.InvalidProducerEpoch:
				p.note("%s with epoch %d is fenced: %s", p.name, p.epoch, kind)
				return false
			case !kerr.IsRetriable(err):
				p.fail("%s with epoch %d: %s on %v: %v", p.name, p.epoch, kind, to, err)
				return false
			}
		}
		pause(50 * time.Millisecond)
	}
	return false
}

// run runs one instance until it fails or the workload ends. Some leave a transaction open.
func (k *counter) run(d rng) {
	p := &instance{counter: k, nodes: map[string]nodeID{}}
	init := &kmsg.InitProducerIDRequest{
		Version: 4, TransactionalID: &k.name, TransactionTimeoutMillis: millis(transactionTimeout), ProducerID: -1, ProducerEpoch: -1,
	}
	running := untilAccepted(p, "transaction", init, func(r *kmsg.InitProducerIDResponse) int16 {
		p.id, p.epoch = r.ProducerID, r.ProducerEpoch
		return r.ErrorCode
	})
	for running && k.active() {
		count, ok := p.stableCount()
		if !ok || !p.write(count+1) || d.chance(3) {
			return
		}
		pause(d.between(0, 600*time.Millisecond))
		commit := d.chance(70)
		if running = p.end(commit); running && commit {
			k.acknowledged.Store(count + 1)
		}
	}
}

// version returns the version of a request that the instance's kind of client sends.
func (p *instance) version(ofOld, ofNew int16) int16 {
	if p.old {
		return ofOld
	}
	return ofNew
}

// stableCount reads the group's offset with require_stable.
func (p *instance) stableCount() (count int64, ok bool) {
	least := p.acknowledged.Load()
	req := &kmsg.OffsetFetchRequest{
		Version: 7, Group: p.name, RequireStable: true, Topics: []kmsg.OffsetFetchRequestTopic{{Topic: countedTopic, Partitions: []int32{0}}},
	}
	ok = untilAccepted(p, "group", req, func(r *kmsg.OffsetFetchResponse) int16 {
		if r.ErrorCode != 0 {
			return r.ErrorCode
		}
		count = max(r.Topics[0].Partitions[0].Offset, 0)
		return r.Topics[0].Partitions[0].ErrorCode
	})
	if ok && count < least {
		p.fail("%s has the stable offset %d after the commit of %d", p.name, count, least)
	}
	return count, ok
}

// add adds all participants, as an old client must.
func (p *instance) add() bool {
	partitions := &kmsg.AddPartitionsToTxnRequest{
		Version: 3, TransactionalID: p.name, ProducerID: p.id, ProducerEpoch: p.epoch,
		Topics: []kmsg.AddPartitionsToTxnRequestTopic{{Topic: countedTopic, Partitions: []int32{0, 1}}},
	}
	offsets := &kmsg.AddOffsetsToTxnRequest{Version: 3, TransactionalID: p.name, ProducerID: p.id, ProducerEpoch: p.epoch, Group: p.name}
	return untilAccepted(p, "transaction", partitions, func(r *kmsg.AddPartitionsToTxnResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode }) &&
		untilAccepted(p, "transaction", offsets, func(r *kmsg.AddOffsetsToTxnResponse) int16 { return r.ErrorCode })
}

// write writes a number to every partition, and as the group's offset.
func (p *instance) write(count int64) bool {
	if p.old && !p.add() {
		return false
	}
	b := rawclient.Idempotent(batch.ProducerID(p.id), batch.Epoch(p.epoch), p.sequence, strconv.AppendInt(nil, count, 10))
	b.Keys, b.Timestamp = [][]byte{[]byte(p.name)}, time.Now().UnixMilli()
	raw := b.Bytes()
	raw[rawclient.FieldAttributes+1] |= 1 << 4 // transactional
	rawclient.Seal(raw)
	p.sequence++
	for partition := range int32(countedPartitions) {
		req := rawclient.ProduceRequest(p.version(11, 12), rawclient.Topic{Name: countedTopic}, partition, raw)
		req.TransactionID, req.TimeoutMillis = &p.name, millis(produceTimeout)
		if !untilAccepted(p, fmt.Sprint("partition ", partition), req, func(r *kmsg.ProduceResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode }) {
			return false
		}
	}
	req := &kmsg.TxnOffsetCommitRequest{
		Version: p.version(3, 5), TransactionalID: p.name, Group: p.name, ProducerID: p.id, ProducerEpoch: p.epoch, Generation: -1,
		Topics: []kmsg.TxnOffsetCommitRequestTopic{
			{Topic: countedTopic, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: count, LeaderEpoch: -1}}},
		},
	}
	return untilAccepted(p, "group", req, func(r *kmsg.TxnOffsetCommitResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
}

func (p *instance) end(commit bool) bool {
	req := &kmsg.EndTxnRequest{Version: p.version(3, 5), TransactionalID: p.name, ProducerID: p.id, ProducerEpoch: p.epoch, Commit: commit}
	return untilAccepted(p, "transaction", req, func(r *kmsg.EndTxnResponse) int16 {
		if r.ErrorCode == 0 && !p.old {
			p.id, p.epoch, p.sequence = r.ProducerID, r.ProducerEpoch, 0
		}
		return r.ErrorCode
	})
}

// readCounters reads a partition as franz-go does with read_committed, and checks that each counter
// has consecutive numbers. It returns the last ones, or nil unless it has read to the log end.
func (c *cluster) readCounters(to nodeID, partition int32) map[string]int64 {
	counts := map[string]int64{}
	for from := int64(0); ; {
		req := rawclient.FetchRequest(12, rawclient.Topic{Name: countedTopic}, partition, batch.Offset(from), 0)
		req.IsolationLevel = readCommitted
		resp, _ := c.roundtrip(to, req)
		r, ok := resp.(*kmsg.FetchResponse)
		if !ok || r.ErrorCode != 0 || r.Topics[0].Partitions[0].ErrorCode != 0 {
			return nil
		}
		options := kgo.ProcessFetchPartitionOpts{Offset: from, IsolationLevel: kgo.ReadCommitted()}
		got, next := kgo.ProcessFetchPartition(options, &r.Topics[0].Partitions[0], kgo.DefaultDecompressor(), nil)
		for _, record := range got.Records {
			name := string(record.Key)
			if counts[name]++; c.parse(string(record.Value)) != counts[name] {
				c.fail("%s/%d on %v: %s has %s at offset %d, want %d", countedTopic, partition, to, name, record.Value, record.Offset, counts[name])
				return nil
			}
		}
		switch {
		case next == got.HighWatermark:
			return counts
		case next == from:
			return nil
		}
		from = next
	}
}

// checkFinal requires that the counter's last transaction ends without a client, and that the group
// and every partition then have the same number, which it returns.
func (k *counter) checkFinal() (count int64) {
	p := &instance{counter: k, nodes: map[string]nodeID{}}
	k.eventually(k.name+" has the same number everywhere", func() (same bool) {
		count, same = p.stableCount()
		for partition := range int32(countedPartitions) {
			var counts map[string]int64
			for i := 0; counts == nil && i < len(nodes); i++ {
				counts = k.readCounters(nodes[i], partition)
			}
			same = same && counts != nil && counts[k.name] == count
		}
		return same
	})
	if count == 0 {
		k.fail("%s has committed no transaction", k.name)
	}
	return count
}
