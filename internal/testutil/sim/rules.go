package sim

import (
	"encoding/binary"
	"errors"

	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// A log may hold an entry that switches the rules by which batches are decided. This version knows one version of them, and
// nobody proposes such an entry: so it is the first one of a partition's log, on all replicas alike. What is behind an entry
// of rules that are not known is never decided here.

// switchRules appends the entry to the log of a replica that was just born.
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

// newer reports whether the partition's log is of a version that is not known here.
func (p *groupSpec) newer() bool { return p.rules > dedupe.RulesVersion }

// judgeNewer: nobody serves a partition whose log is newer, and whoever has found that out says so.
func (w *world) judgeNewer(p *groupSpec) {
	for _, id := range p.nodes {
		m := w.replica(p, id)
		if m == nil {
			continue
		}
		s := m.partition.Status()
		if s.Ready || s.HighWatermark > 0 {
			w.fail("node %d group %d serves what it does not know the rules of: %+v", id, p.group, s)
		}
		if errors.Is(s.Offline, raftgroup.ErrNewerLog) {
			w.counts[newerRefused]++
		}
	}
}
