//go:build linux

package main

import (
	"context"
	"path/filepath"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// onThreeNodes measures a load on three nodes of this build and of the baseline. Each run has a
// new cluster, because an idle cluster of release 0.1.0 takes CPU time from the other.
func (l load) onThreeNodes(s *session, ctx context.Context, v values) (err error) {
	if s.cfg.baseline == "" {
		if s.cfg.baseline, err = brokerproc.BuildFirstRelease(ctx, filepath.Join(s.dir, "baseline")); err != nil {
			return err
		}
	}
	of := func(binary string) func() (sample, error) {
		return func() (got sample, err error) {
			err = s.withNodes(ctx, brokerproc.ClusterConfig{Binary: binary, Nodes: 3}, func(n *nodes) error {
				topic, err := n.endpoint().createTopic(ctx, "bench", l.partitions, nil)
				if err == nil {
					got, err = l.produce(ctx, n.endpoint(), topic.Name, s.cfg.duration/2, s.cfg.duration)
				}
				return err
			})
			return got, err
		}
	}
	return s.alternate(ctx, v, contender{oncemq, of(s.cfg.binary)}, contender{baseline, of(s.cfg.baseline)})
}
