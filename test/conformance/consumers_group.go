package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

const (
	// settleTimeout limits each wait for a consumer group.
	settleTimeout = 90 * time.Second
	// produceInterval is the time between two records for each partition.
	produceInterval = 100 * time.Millisecond
)

// protocolGroup is the consumer group of one scenario of --consumers, with its topics and producer.
type protocolGroup struct {
	name     string // also the prefix of its topics
	cluster  *brokerproc.Cluster
	commands map[string][]string // by client
	client   string              // of the next member

	ctx       context.Context // canceled by the first failure of a member or a producer
	fail      context.CancelCauseFunc
	kafka     *kgo.Client
	admin     *kadm.Client
	ledger    *ledger
	members   map[string]*protocolMember
	topics    []string
	stopLoad  chan struct{}
	producing sync.WaitGroup
	logs      string // stderr of the members that have ended
}

// protocolMember is a member's process, which a goroutine keeps polling and committing.
type protocolMember struct {
	*program
	stopPolling, done chan struct{}
}

// run plays a scenario, and then checks the committed offsets and the history of owners.
func (g *protocolGroup) run(ctx context.Context, scenario func(*protocolGroup) error) (err error) {
	if g.kafka, err = kgo.NewClient(kgo.SeedBrokers(g.cluster.Addrs()...), kgo.AlwaysRetryEOF(),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(produceInterval)); err != nil {
		return fmt.Errorf("create the producer: %w", err)
	}
	closeClient := sync.OnceFunc(g.kafka.Close)
	defer closeClient()
	g.ctx, g.fail = context.WithCancelCause(ctx)
	defer g.fail(nil)
	g.admin, g.ledger, g.members, g.stopLoad = kadm.NewClient(g.kafka), newLedger(), map[string]*protocolMember{}, make(chan struct{})

	if err = scenario(g); err != nil {
		closeClient() // an idempotent batch in flight ignores its context, and may never be answered
	}
	close(g.stopLoad)
	if g.producing.Wait(); err == nil {
		err = g.await(g.checkCommitted)
	}
	for name := range g.members {
		err = errors.Join(err, g.end(name, false))
	}
	return errors.Join(err, g.ledger.checkOwners())
}

func (g *protocolGroup) play(steps []protocolStep) error {
	for i, s := range steps {
		err := s.do()
		if err == nil {
			err = g.settle()
		}
		if err == nil && s.check != nil {
			err = s.check()
		}
		if err != nil {
			return fmt.Errorf("step %d, %s: %w", i+1, s.name, err)
		}
	}
	return nil
}

// await repeats check until it succeeds.
func (g *protocolGroup) await(check func() error) error {
	for deadline := time.After(settleTimeout); ; {
		err := check()
		if err == nil {
			return context.Cause(g.ctx)
		}
		select {
		case <-g.ctx.Done():
			return context.Cause(g.ctx)
		case <-deadline:
			return fmt.Errorf("after %v: %w", settleTimeout, err)
		case <-time.After(produceInterval):
		}
	}
}

// settle waits until the members share the partitions evenly, have received all records so far, and
// commit again.
func (g *protocolGroup) settle() error {
	if err := g.await(g.checkBalanced); err != nil {
		return err
	}
	var ends map[topicPartition]int64
	if err := g.await(func() (err error) { ends, err = g.endOffsets(); return err }); err != nil {
		return err
	}
	commits := g.ledger.commitCount()
	return g.await(func() error {
		if g.ledger.commitCount() < commits+2*len(g.members) {
			return errors.New("the members do not commit")
		}
		return errors.Join(g.ledger.checkReceived(ends), g.checkBalanced())
	})
}

// checkBalanced relies on a number of members that divides the number of partitions.
func (g *protocolGroup) checkBalanced() error {
	all, distinct := len(g.topics)*protocolPartitions, map[topicPartition]bool{}
	for _, name := range slices.Sorted(maps.Keys(g.members)) {
		owned := g.ledger.owned(name)
		if len(owned) != all/len(g.members) {
			return fmt.Errorf("member %s has %v, want %d partitions", name, owned, all/len(g.members))
		}
		for _, p := range owned {
			distinct[p] = true
		}
	}
	if len(distinct) != all {
		return fmt.Errorf("%d of %d partitions have an owner", len(distinct), all)
	}
	return nil
}

func (g *protocolGroup) endOffsets() (map[topicPartition]int64, error) {
	listed, err := g.admin.ListEndOffsets(g.ctx, g.topics...)
	if err = errors.Join(err, listed.Error()); err != nil {
		return nil, fmt.Errorf("list end offsets: %w", err)
	}
	ends := map[topicPartition]int64{}
	listed.Each(func(o kadm.ListedOffset) { ends[topicPartition{o.Topic, o.Partition}] = o.Offset })
	return ends, nil
}

// checkCommitted checks that the group has received and committed all records.
func (g *protocolGroup) checkCommitted() error {
	ends, err := g.endOffsets()
	if err != nil {
		return err
	}
	offsets, err := g.admin.FetchOffsets(g.ctx, g.name)
	if err != nil {
		return fmt.Errorf("fetch committed offsets: %w", err)
	}
	for p, end := range ends {
		if o, _ := offsets.Lookup(p.topic, p.partition); o.At != end {
			return fmt.Errorf("committed offset of %v is %d, want %d", p, o.At, end)
		}
	}
	return g.ledger.checkReceived(ends)
}

// checkDescription waits until the broker describes the group as stable, with its members and with
// the given type and assignor.
func (g *protocolGroup) checkDescription(groupType, assignor string) error {
	want := fmt.Sprint("Stable ", assignor, " ", len(g.members))
	return g.await(func() error {
		// franz-go would keep sending these requests to a cached coordinator that is down.
		admin, err := kadm.NewOptClient(kgo.SeedBrokers(g.cluster.Addrs()...))
		if err != nil {
			return fmt.Errorf("create an admin client: %w", err)
		}
		defer admin.Close()
		var got string
		if groupType == "classic" {
			groups, err := admin.DescribeGroups(g.ctx, g.name)
			d := groups[g.name]
			if got = fmt.Sprint(d.State, " ", d.Protocol, " ", len(d.Members)); got != want {
				return errors.Join(fmt.Errorf("classic group is %q, want %q", got, want), err, d.Err)
			}
			return nil
		}
		groups, err := admin.DescribeConsumerGroups(g.ctx, g.name)
		d := groups[g.name]
		if got = fmt.Sprint(d.State, " ", d.AssignorName, " ", len(d.Members)); got != want {
			return errors.Join(fmt.Errorf("consumer group is %q, want %q", got, want), err, d.Err)
		}
		return nil
	})
}

// coordinator waits until the group has a coordinator, and returns its index in the cluster. There
// is none while the leadership of the group's partition moves.
func (g *protocolGroup) coordinator() (node int, err error) {
	err = g.await(func() error {
		found := g.admin.FindGroupCoordinators(g.ctx, g.name)[g.name]
		if node = slices.Index(g.cluster.Addrs(), fmt.Sprint(found.Host, ":", found.Port)); node < 0 {
			return errors.Join(errors.New("no node is the coordinator"), found.Err)
		}
		return nil
	})
	return node, err
}

func (g *protocolGroup) restartNode(node int) error {
	if err := g.cluster.Start(node); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(g.ctx, readyTimeout)
	defer cancel()
	_, err := g.cluster.AwaitReady(ctx)
	return err
}

// setSessionTimeout overrides the broker's session timeout for this consumer group.
func (g *protocolGroup) setSessionTimeout(timeout time.Duration) error {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: g.name,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: "consumer.session.timeout.ms", Value: kmsg.StringPtr(fmt.Sprint(timeout.Milliseconds()))},
		},
	}}

	resp, err := req.RequestWith(g.ctx, g.kafka)
	if err == nil {
		err = kerr.ErrorForCode(resp.Resources[0].ErrorCode)
	}
	if err != nil {
		return fmt.Errorf("set the session timeout: %w", err)
	}
	return nil
}

// addTopic creates a topic, and produces to it until the scenario ends.
func (g *protocolGroup) addTopic(suffix string) error {
	topic := g.name + "-" + suffix
	if _, err := g.admin.CreateTopic(g.ctx, protocolPartitions, 3, nil, topic); err != nil {
		return fmt.Errorf("create topic %s: %w", topic, err)
	}
	g.topics = append(g.topics, topic)
	g.producing.Go(func() {
		for {
			records := make([]*kgo.Record, protocolPartitions)
			for p := range records {
				records[p] = &kgo.Record{Topic: topic, Partition: int32(p), Value: []byte(topic)}
			}
			if err := g.kafka.ProduceSync(g.ctx, records...).FirstErr(); err != nil {
				g.fail(fmt.Errorf("produce to %s: %w", topic, err))
				return
			}
			select {
			case <-g.stopLoad:
				return
			case <-time.After(produceInterval):
			}
		}
	})
	return nil
}

// join starts a member. name must be new in the scenario.
func (g *protocolGroup) join(name, topics string, properties ...string) error {
	p, err := startProgram(g.ctx, g.commands[g.client], strings.Join(g.cluster.Addrs(), ","))
	if err != nil {
		return err
	}
	m := &protocolMember{p, make(chan struct{}), make(chan struct{})}
	g.members[name] = m
	go func() {
		defer close(m.done)
		_, err := m.call(commandTimeout, "subscribe", g.name, topics, strings.Join(properties, " "))
		for stopped := false; err == nil && !stopped; {
			stopped, err = g.poll(name, m)
		}
		if err != nil {
			g.fail(fmt.Errorf("member %s: %w", name, err))
		}
	}()
	return nil
}

// poll has a member poll once and commit. A member that is to stop does not commit, so that the next
// owner has records to receive again.
func (g *protocolGroup) poll(name string, m *protocolMember) (stopped bool, err error) {
	lines, err := m.call(commandTimeout, "poll")
	if err != nil {
		return false, err
	}
	records, err := g.ledger.receive(lines)
	if err != nil {
		return false, err
	}
	revoked := g.ledger.revocations(name)
	if err := g.collectChanges(name, m); err != nil {
		return false, err
	}
	select {
	case <-m.stopPolling:
		return true, nil
	default:
	}
	// A commit may fail during a failover. After a revocation it may not cover all polled records.
	if _, err := m.call(commandTimeout, "commit"); err == nil && g.ledger.revocations(name) == revoked {
		g.ledger.commit(records)
	}
	return false, nil
}

func (g *protocolGroup) collectChanges(name string, m *protocolMember) error {
	lines, err := m.call(commandTimeout, "changes")
	if err != nil {
		return err
	}
	return g.ledger.change(name, lines)
}

func (g *protocolGroup) leave(name string) error { return g.end(name, true) }
func (g *protocolGroup) kill(name string) error  { return g.end(name, false) }

// end kills a member's process, after it has left the group if graceful is set.
func (g *protocolGroup) end(name string, graceful bool) (err error) {
	m := g.members[name]
	delete(g.members, name)
	close(m.stopPolling)
	<-m.done
	// The member does not poll again, and a client need not report what it gives up by leaving.
	g.ledger.end(name, time.Now().UnixMicro())
	if graceful {
		_, err = m.call(commandTimeout, "leave")
	}
	g.logs += m.stop()
	return err
}
