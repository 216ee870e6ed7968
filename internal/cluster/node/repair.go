package node

import (
	"errors"
	"fmt"
	"log/slog"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/repair"
	"github.com/oncemq/oncemq/internal/cluster/repairadvice"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// repairParts are the parts of package repair, besides Node.faults.
type repairParts struct {
	logs     *repair.Logs
	patcher  *repair.Patcher
	rebuilds *repair.Rebuilder
	repairer *repair.Repairer
	comparer *repair.Comparer
	scrubber *repair.Scrubber
	verifier *repair.Verifier
	probe    *repair.Probe
}

// initRepair creates the parts that track and fix faults. They serve the peers before the metadata
// group is open.
func (n *Node) initRepair() {
	r := &n.repair
	r.logs = &repair.Logs{}
	n.faults = repair.NewFaults(repair.FaultsConfig{
		Self:     n.NodeID(),
		Logs:     r.logs,
		Replicas: n.localReplicas,
		Leaders:  n.leaders,
		Peers:    n.Peers,
		Notify:   n.notifyFaults,
		Wake:     n.members.Scheduler.Wake,
		Logger:   n.events.Logger,
		Fatal:    n.env.Fatal,
	})

	r.patcher = repair.NewPatcher(n.NodeID(), r.logs, n, n.env.Fatal)
	r.rebuilds = repair.NewRebuilder(repair.RebuilderConfig{
		Self:       n.NodeID(),
		Replicas:   n.localReplicas,
		Leaders:    n.leaders,
		Up:         n.Up,
		LatestView: n.announcedView,
		Execute:    n.Execute,
		Logger:     n.events.Logger,
	})
	r.repairer = repair.NewRepairer(repair.RepairerConfig{
		Self:          n.NodeID(),
		Dir:           n.dir,
		Logs:          r.logs,
		Faults:        n.faults,
		Patcher:       r.patcher,
		Rebuilds:      r.rebuilds,
		LocalReplicas: n.localReplicas,
		Leaders:       n.leaders,
		View:          n.Topics,
		CorruptionLog: func(logger *slog.Logger) func(error) {
			return (&corruptionLog{logger: logger}).report
		},
	})

	n.initFaultFinders()
}

// initFaultFinders creates the parts that look for faults which no request has run into.
func (n *Node) initFaultFinders() {
	r := &n.repair
	reader := repair.NewReader(r.logs, n.faults, n.dir.Pacer, n.env.Fatal)
	r.verifier = repair.NewVerifier(reader, n.Topics, n.settings)
	r.scrubber = repair.NewScrubber(repair.ScrubberConfig{
		Reader:   reader,
		FS:       n.env.FS,
		Dir:      n.cfg.Dir,
		Rate:     n.cfg.Settings.ScrubRate,
		Interval: n.cfg.Settings.ScrubInterval,
		Now:      n.env.Clock.Now,
		Logger:   n.events.Logger,
	})

	r.comparer = repair.NewComparer(repair.ComparerConfig{
		Self:     n.NodeID(),
		Logs:     r.logs,
		Faults:   n.faults,
		Rebuilds: r.rebuilds,
		Replicas: n.localReplicas,
		Peers:    n,
		View:     n.Topics,
	})

	r.probe = repair.NewProbe(repair.ProbeConfig{
		FS:          n.env.FS,
		Dir:         n.cfg.Dir,
		Logger:      n.env.Logger,
		OnFull:      n.space.ReportFull,
		OnRecovered: n.announceStatus,
	})
}

// startRepair starts the search for faults and their repair. All logs must have been opened, and
// the metadata must be current.
func (n *Node) startRepair() {
	r := &n.repair
	if !n.cfg.HoldRebuilds {
		n.run(r.rebuilds.Run)
	}
	n.run(r.verifier.Run)

	r.repairer.ServeReadOnly()
	n.run(r.repairer.Run)
	n.run(r.comparer.Run)

	if n.cfg.Settings.ScrubRate > 0 {
		n.run(r.scrubber.Run)
	}
	if n.cluster.multiNode() {
		n.run(r.probe.Run)
	}
}

// notifyFaults is repair.FaultsConfig.Notify.
func (n *Node) notifyFaults(peer transport.NodeID, body []byte) bool {
	return n.cluster.transport.Connected(peer) && n.cluster.transport.Notify(peer, peercall.NotifyFaults, body)
}

func (n *Node) lender() repair.Lender {
	return repair.Lender{Logs: n.repair.logs, FindAside: n.moves.retirer.FindAside}
}

// withRepairAdvice adds to an error of Open what an operator can do about it, if anything.
func (n *Node) withRepairAdvice(err error) error {
	if datadir.IsCorruptWAL(err) {
		return fmt.Errorf("%w; %s", err, n.dir.CorruptWALAdvice())
	}
	if !errors.Is(err, datadir.ErrCorrupt) || n.cfg.PeerListener == nil {
		return err
	}
	return fmt.Errorf("%w; %s", err, repairadvice.ReplaceDisk)
}

// RepairStats is a snapshot of the metrics of patching and scrubbing. Counters start at 0 when the
// node starts.
type RepairStats struct {
	repair.PatchStats
	repair.ScrubStats
	// WritesHung reports that the write to the probe file hangs or fails.
	WritesHung bool
}

// RepairStats returns the metrics of patching and scrubbing.
func (n *Node) RepairStats() RepairStats {
	return RepairStats{
		PatchStats: n.repair.patcher.Stats(),
		ScrubStats: n.repair.scrubber.Stats(),
		WritesHung: n.repair.probe.Failing(),
	}
}
