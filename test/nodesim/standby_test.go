//go:build integration

package nodesim

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/mirror"
)

const (
	checkpointInterval = 2 * time.Second
	copierTimeout      = 4 * time.Second
	// copierFaultMax is the longest that a copier's requests are held back.
	copierFaultMax = 6 * time.Second
)

var copierHosts = []nodeID{301, 302}

// standby is what a drill with mirrors has besides its cluster: a source, and two copiers. Their
// links stall and their processes are killed at random.
type standby struct {
	*cluster
	source  *source       // nil if the source is another drill
	mirrors []*drillTopic // only for the test's goroutine
	// sourceNet is the network on which the source has these brokers.
	sourceNet     *network
	sourceBrokers []nodeID
	promoted      mirror.Selection // of `oncemq mirror promote`
	withACLs      bool             // of the copiers; it changes only while none runs
	// stops has a function for each of copierHosts that ends its copier for good.
	stops []func()
}

// startStandby starts a scripted source, and copiers that run throughout.
func (s *drill) startStandby() (stop func()) {
	ctx, stopSource := context.WithCancel(context.Background())
	b := &standby{cluster: s.cluster, source: startSource(ctx, s.cluster, s.d.fork()), sourceNet: s.net, sourceBrokers: sourceBrokers}
	s.standby = b

	for _, id := range copierHosts {
		b.startCopier(s.d, id, mirror.Selection{})
	}
	return func() {
		stopSource()
		b.stopCopiers()
		b.source.running.Wait()
	}
}

func (b *standby) startCopier(d rng, id nodeID, selection mirror.Selection) {
	ctx, cancel := context.WithCancel(context.Background())
	kills, stalls := d.fork(), d.fork()

	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			b.runCopier(ctx, kills, id, selection)
		}
	})
	running.Go(func() {
		for sleep(ctx, stalls.between(time.Second, 8*time.Second)) {
			b.stallLinks(ctx, stalls, id)
		}
	})

	b.stops = append(b.stops, func() {
		cancel()
		running.Wait()
	})
}

func (b *standby) stopCopiers() {
	for _, stop := range b.stops {
		stop()
	}
}

// newProcess returns the configuration of a process of `oncemq mirror`, and a function that kills it.
func (b *standby) newProcess(id nodeID, selection mirror.Selection) (cfg mirror.Config, kill func()) {
	options := func(h *host, ids []nodeID) []kgo.Opt {
		var addresses []string
		for _, id := range ids {
			addresses = append(addresses, id.kafkaAddress())
		}
		return []kgo.Opt{kgo.SeedBrokers(addresses...), kgo.Dialer(h.dialTCP)}
	}
	toSource, toStandby := &host{net: b.sourceNet, id: id}, &host{net: b.net, id: id}

	cfg = mirror.Config{
		Source: options(toSource, b.sourceBrokers), Destination: options(toStandby, nodes), Selection: selection,
		Interval: checkpointInterval, Timeout: copierTimeout, ACLs: b.withACLs, Now: time.Now,
		Logger: slog.New(slog.NewTextHandler(&b.logs, &slog.HandlerOptions{
			ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
				if a.Key == slog.TimeKey {
					return slog.String("at", seconds(b.now()))
				}
				return a
			},
		})).With("on", id),
	}
	return cfg, func() {
		toSource.exit()
		toStandby.exit()
	}
}

// dialTCP is dial with the error by which franz-go knows to try another broker.
func (h *host) dialTCP(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := h.dial(ctx, address)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	return conn, nil
}

// runCopier runs one process of a copier until it is killed. Requests that a link has held back
// arrive afterward, even if the next process has started by then.
func (b *standby) runCopier(ctx context.Context, d rng, id nodeID, selection mirror.Selection) {
	cfg, kill := b.newProcess(id, selection)
	copier, err := mirror.NewCopier(cfg)
	if err != nil {
		b.fail("start a copier: %v", err)
		<-ctx.Done()
		return
	}

	alive, cancel := context.WithTimeout(ctx, d.between(time.Second, 40*time.Second))
	defer cancel()

	// The copier must not get to say goodbye.
	process, exit := context.WithCancel(context.Background())
	context.AfterFunc(alive, func() {
		b.note("the copier on %v is killed", id)
		kill()
		exit()
	})
	if err := copier.Run(process); err != nil {
		b.fail("the copier on %v exits: %v", id, err)
	}
	<-process.Done()
}

// stallLinks cuts or delays the requests or the responses between a copier and some brokers.
func (b *standby) stallLinks(ctx context.Context, d rng, id nodeID) {
	on, brokers, side := b.net, pick(d, nodes, []nodeID{d.node()}), "standby"
	if d.chance(33) {
		on, brokers, side = b.sourceNet, b.sourceBrokers, "source"
	}

	var links []link
	direction := pick(d, 0, 0, 1)
	for _, broker := range brokers {
		links = append(links, both(id, broker)[direction])
	}
	fault := pick(d, linkFault{cut: true}, linkFault{delay: d.between(latency, time.Second)})
	duration := d.between(0, copierFaultMax>>d.IntN(3))

	b.note("%v to the %s are %v for %v", links, side, fault, duration)
	on.set(fault, links...)
	sleep(ctx, duration)
	on.set(linkFault{}, links...)
}

// sleep is pause, but returns false as soon as ctx ends.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// createMirror creates a topic on the scripted source, and returns its mirror.
func (s *drill) createMirror(name string, spec topicSpec) *drillTopic {
	name += fmt.Sprint(s.serial.Add(1))
	_, segmentAge := s.newConfig(forever, spec.extraAge)
	original := s.standby.source.createTopic(name, len(spec.replicas), with(spec.configs, "segment.ms", *segmentAge))

	t := s.awaitTopic(name, spec)
	t.mirror = &mirrorState{source: s.standby.source, original: original, seen: map[int64]seenRecord{}}
	s.standby.mirrors = append(s.standby.mirrors, t)
	s.placeMirror(t)
	return t
}

// placeMirror moves a new mirror to the replicas of its spec, unless those are automatic.
func (s *drill) placeMirror(t *drillTopic) {
	name, spec := t.topic.name, t.spec
	if spec.automatic {
		return
	}

	for partition, replicas := range spec.replicas {
		s.move(t, int32(partition), replicas)
	}
	s.eventually(name+" has moved", func() bool {
		topic, ok := s.metadataOf(spec.replicas[0][0], name)
		return ok && slices.EqualFunc(topic.Partitions, spec.replicas, func(p metadata.Partition, want []nodeID) bool {
			return p.Settled() && slices.Equal(p.Replicas, convert[int32](want))
		})
	})
}

// metadataOf returns a running node's metadata of a topic.
func (s *drill) metadataOf(id nodeID, name string) (*metadata.Topic, bool) {
	return s.machines[id].process.Load().broker.Load().Node.Topics().ByName(name)
}

// writeAtSource is the workload of a mirror. Its step audits the mirror, and succeeds if that has
// grown. It sometimes tries to write to the mirror itself.
func writeAtSource(a *application) step {
	m, end := a.mirror, int64(logEnd)
	intruder := &writer{drillTopic: a.drillTopic, partition: a.partition}

	return func(d rng) (grown bool) {
		m.source.work(m.original, a.partition)
		// The episodes that corrupt a first segment fill their topic without background applications.
		if slices.Contains(a.background, a) && d.chance(4) {
			m.source.deleteSome(m.original.logs[a.partition])
		}

		if d.chance(5) && (intruder.attempt().ok() || a.commitOwnOffset(a.roundtrip, a.partition)) {
			a.violate(writersMixed, "the mirror %s has accepted an application's write", a.subject(a.partition))
		}

		pause(d.between(0, 30*latency))
		if audited, ok := a.audit(a.partition); ok {
			grown, end = audited.end > end, audited.end
		}
		return grown
	}
}
