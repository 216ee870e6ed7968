//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"

	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// loadBroker is a subject of the rows one-*, three-* and tls-*.
type loadBroker struct {
	subject string
	open    func() (*loadCluster, error)
}

// loadCluster is a cluster without topics. close deletes all that was written to it.
type loadCluster struct {
	meter
	hasWAL bool
	// newTopic returns the name of a new topic, once the brokers are done with creating it.
	newTopic func(partitions int) (string, error)
	close    func() error
}

// write sends a number of records to a topic, flat out.
func (c *loadCluster) write(ctx context.Context, l load, topic string, records int64) error {
	cfg := l.config(c.endpoint, topic, 0, 0)
	cfg.Records = records
	_, err := measureOnce(ctx, cfg)
	return err
}

// growWAL brings the WAL of new nodes to the size that it keeps under load, which is about a MiB
// for each partition, up to 5/8 of wal.bytes. Until then, a node prepares files and makes few
// checkpoints. It returns once the nodes are done with that burst.
func (c *loadCluster) growWAL(ctx context.Context, topic string, partitions int) error {
	if err := c.write(ctx, wideLoad, topic, int64(min(partitions, 160))*mib/recordBytes); err != nil {
		return err
	}
	return c.settle(ctx)
}

// brokers returns the subjects that get a load on count nodes.
func (b *loadSuite) brokers(ctx context.Context, s *session, l namedLoad, count int) ([]loadBroker, error) {
	var brokers []loadBroker
	addBuild := func(subject, binary string) {
		brokers = append(brokers, loadBroker{subject, func() (*loadCluster, error) { return b.openBuild(ctx, s, binary, count, l.isTLS) }})
	}
	if slices.Contains(s.cfg.subjects, oncemq) {
		addBuild(oncemq, s.cfg.binary)
	}
	if slices.Contains(s.cfg.subjects, latestRelease) {
		if err := s.buildBaseline(ctx); err != nil {
			return nil, err
		}
		addBuild(latestRelease, s.cfg.baseline)
	}
	for _, binary := range b.others {
		addBuild(filepath.Base(binary), binary)
	}
	if !slices.Contains(s.cfg.subjects, kafka) {
		return brokers, nil
	}

	p, err := s.startWarmKafka(ctx, count, l.isTLS)
	if err != nil {
		return nil, err
	}
	brokers = append(brokers, p.kafkaAs(ctx, kafka, nil))
	if b.withReferences && l.withFlush && count == 1 {
		brokers = append(brokers, p.kafkaAs(ctx, kafkaFlush, flushEachAppend))
	}
	return brokers, nil
}

// openBuild starts new nodes, under the memory limit if there is one.
func (b *loadSuite) openBuild(ctx context.Context, s *session, binary string, count int, isTLS bool) (_ *loadCluster, err error) {
	cfg := clusterOf(count)
	var ca *testcert.CA
	if isTLS {
		ca = testcert.NewCA()
		if cfg.Args, err = tlsArgs(ctx, binary, s.dir, ca); err != nil {
			return nil, err
		}
	}

	limits, err := newMemoryLimits(count, b.memoryMiB)
	if err != nil {
		return nil, errors.Join(err, limits.remove())
	}
	cfg.Binary, cfg.Wrapper = binary, limits.wrapper
	n, err := s.startNodes(ctx, cfg)
	if err != nil {
		return nil, errors.Join(err, limits.remove())
	}

	e, topics := n.endpoint(), 0
	e.tls = clientTLS(ca)
	return &loadCluster{
		meter: meter{endpoint: e}, hasWAL: true,
		newTopic: func(partitions int) (string, error) {
			topics++
			name := fmt.Sprint(topicName, "-", topics)
			if _, err := e.createTopic(ctx, name, partitions, nil); err != nil {
				return "", err
			}
			return name, e.settle(ctx)
		},
		close: func() error { return errors.Join(n.remove(), limits.remove()) },
	}, nil
}

// kafkaAs returns the pair's Kafka as a subject whose topics have the given configs. Its nodes keep
// running, so that they stay warm.
func (p *pair) kafkaAs(ctx context.Context, subject string, configs map[string]string) loadBroker {
	return loadBroker{subject, func() (*loadCluster, error) {
		var topics []*pairTopic
		return &loadCluster{
			meter: meter{endpoint: p.kafkaEndpoint(), compilerTime: p.kafka.CompilerTime},
			newTopic: func(partitions int) (string, error) {
				t := &pairTopic{pair: p, endpoint: p.kafkaEndpoint(), configs: configs}
				topics = append(topics, t)
				err := t.create(ctx, partitions)
				return t.name, err
			},
			close: func() (err error) {
				for _, t := range topics {
					err = errors.Join(err, t.delete(ctx))
				}
				return err
			},
		}, nil
	}}
}

// memoryLimits gives each node a cgroup with a limit, which also covers the node's page cache.
type memoryLimits struct {
	limitMiB int      // 0: no limit
	cgroups  []string // by node; empty with cgroup v2, where systemd creates them
}

// newMemoryLimits returns limits that the caller must remove, also after an error. With cgroup v1,
// it creates the cgroups below that of this process, whose own limit therefore still applies.
func newMemoryLimits(count, limitMiB int) (*memoryLimits, error) {
	m := &memoryLimits{limitMiB: limitMiB}
	if limitMiB == 0 {
		return m, nil
	}
	text, err := os.ReadFile("/proc/self/cgroup")
	own := regexp.MustCompile(`(?m)^\d+:memory:(.*)$`).FindSubmatch(text)
	if own == nil {
		return m, err
	}

	for range count {
		dir, err := os.MkdirTemp(filepath.Join("/sys/fs/cgroup/memory", string(own[1])), "oncemq-bench-")
		if err != nil {
			return m, fmt.Errorf("create a cgroup for --memory-limit: %w", err)
		}
		m.cgroups = append(m.cgroups, dir)
		if err := os.WriteFile(filepath.Join(dir, "memory.limit_in_bytes"), []byte(strconv.Itoa(limitMiB*mib)), 0o600); err != nil {
			return m, err
		}
	}
	return m, nil
}

// wrapper returns the command prefix that starts a node under its limit.
func (m *memoryLimits) wrapper(node int) []string {
	switch {
	case m.limitMiB == 0:
		return nil
	case len(m.cgroups) == 0:
		return []string{"systemd-run", "--scope", "--quiet", "--property", fmt.Sprintf("MemoryMax=%dM", m.limitMiB)}
	}
	return []string{"sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, m.cgroups[node]}
}

// remove deletes the cgroups, whose nodes must have exited.
func (m *memoryLimits) remove() (err error) {
	for _, dir := range m.cgroups {
		err = errors.Join(err, os.Remove(dir))
	}
	return err
}
