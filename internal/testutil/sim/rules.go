package sim

import (
	"encoding/binary"
	"errors"

	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// A log entry can switch the version of the deduplication rules. No leader proposes an unknown
// version, so the simulator writes the entry as the first on all replicas. No batch may be decided
// after an entry with unknown rules.

// switchRules appends the entry to the log of a newly created replica.
func (p *groupSpec) switchRules(cfg seglog.Config) error {
	log, _, err := seglog.Open(cfg, seglog.OpenOptions{})
	if err != nil {
		return err
	}
	data := binary.BigEndian.AppendUint16(nil, p.rules)
	err = log.Append([]seglog.Entry{{Kind: seglog.KindRules, Version: 1, Term: 1, Data: data}})
	if err == nil {
		err = log.Sync()
	}
	return errors.Join(err, log.Close())
}

// newer reports whether the partition's log uses rules that this version does not know.
func (p *groupSpec) newer() bool { return p.rules > dedupe.RulesVersion }

// checkNewer checks that no replica serves a partition with a newer log, and counts those that
// report it.
func (w *world) checkNewer(p *groupSpec) {
	for _, id := range p.nodes {
		m := w.replica(p, id)
		if m == nil {
			continue
		}
		s := m.partition.Status()
		if s.Ready || s.HighWatermark > 0 {
			w.fail("node %d group %d serves a log with unknown rules: %+v", id, p.group, s)
		}
		if errors.Is(s.Offline, raftgroup.ErrNewerLog) {
			w.counts[newerLogOffline]++
		}
	}
}
