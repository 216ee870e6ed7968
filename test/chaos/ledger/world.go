package main

import (
	"context"
	"slices"
	"time"

	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
)

const (
	// waitTimeout limits each wait and each command.
	waitTimeout  = 3 * time.Minute
	pollInterval = 200 * time.Millisecond
)

// world has all processes of a run. While faults are being injected, only statuses changes.
type world struct {
	*chaos.Run
	config
	started time.Time
	python  string
	runbook runbook

	prod, standby *site
	// active is the site that the clients use. passive has the mirrors, and is nil while a site is
	// lost.
	active, passive *site
	copier          *service
	application

	lanes    []*lane
	tally    tally
	statuses statuses
}

// play runs the scenario and checks its result.
func (w *world) play(ctx context.Context) error {
	steps := []chaos.Step{w.build, w.startSites, w.install, w.keepStandby, w.startApplication}
	if w.without != "" {
		steps = append(steps, w.loseSite, w.failOver, w.startClients, w.countResent, w.drain, w.judgeRemoval)
		return chaos.Steps(ctx, steps...)
	}

	// The faults pause for the runbook's steps, which an operator would repeat if they failed.
	phases := 3*w.losses + 1
	faults := func(ctx context.Context) error { return w.injectFaults(ctx, w.duration/time.Duration(phases)) }
	cycle := []chaos.Step{
		w.dumpDatabase, faults, w.restoreDatabase,
		w.loseSite, w.failOver, w.copyDatabase, w.startClients,
		faults, w.countResent, w.failOverDatabase, w.copyBack,
		faults, w.switchBack,
	}
	return chaos.Steps(ctx, slices.Concat(steps, slices.Repeat(cycle, w.losses), []chaos.Step{faults, w.drain, w.awaitCheckpoint, w.judge})...)
}
