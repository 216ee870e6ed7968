package mirror

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror/configs"
)

// Copier keeps mirrors of the selected topics, with their settings and their groups' offsets.
type Copier struct {
	cfg         Config
	flow        *flow
	checkpoints *checkpointer
}

// NewCopier returns a Copier, which does not connect before Run.
func NewCopier(cfg Config) (*Copier, error) {
	for _, o := range cfg.Overrides {
		if err := configs.Translate(nil, o.Values).Err(); err != nil {
			return nil, fmt.Errorf("invalid settings for mirrors: %w", err)
		}
	}

	cfg = cfg.withDefaults()
	f := newFlow(cfg)
	return &Copier{cfg: cfg, flow: f, checkpoints: &checkpointer{cfg: cfg, flow: f}}, nil
}

// Run copies until ctx ends, and then returns nil. It retries after all errors, and reports them in
// the log and in Progress. It fails only if its first contact with the clusters shows that they are
// the same, are of the wrong kind, or reject the security settings. It must be called only once.
func (c *Copier) Run(ctx context.Context) error {
	clusters, err := openClusters(c.cfg, adminapi.CopierClientID)
	if err != nil {
		return err
	}
	defer clusters.close()
	c.flow.clusters = clusters
	c.checkpoints.clusters = clusters
	c.checkpoints.comparer = newComparer(clusters, c.cfg)

	var flowing sync.WaitGroup
	defer flowing.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	flowing.Go(func() { c.flow.run(ctx) })

	return c.checkpoints.run(ctx)
}

// Progress returns the current state. It is safe for concurrent use.
func (c *Copier) Progress() Progress {
	progress, warnings := c.checkpoints.status()
	state := c.flow.snapshot()
	progress.Bytes = state.bytes
	progress.Records = state.records
	progress.Partitions = make([]PartitionProgress, 0, len(state.partitions))

	for _, at := range slices.SortedFunc(maps.Keys(state.partitions), topicPartition.Compare) {
		p := state.partitions[at]
		row := PartitionProgress{
			Topic:     at.Topic,
			Partition: at.Partition,
			End:       int64(p.end),
			SourceEnd: int64(p.sourceEnd),
			Stopped:   isObstacle(p.fault),
			Warning:   warnings[at],
		}
		if p.end >= 0 {
			row.Lag = max(row.SourceEnd-row.End, 0)
		}
		if p.fault != nil {
			row.Fault = p.fault.Error()
		}
		progress.Partitions = append(progress.Partitions, row)
	}
	return progress
}
