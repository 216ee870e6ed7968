package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"

	"github.com/oncemq/oncemq/test/internal/runner"
)

// plant is a bug that the simulation must find: what it replaces stands once in the file.
type plant struct {
	name, file string
	edits      []edit
	within     uint64 // so many seeds, from 1 on
}

// plants are the bugs for the simulation of replicas.
var plants = []plant{
	{"a retry is answered before its original is committed", "internal/replication/replica/acks.go", []edit{
		{"case f != nil && (w.all || !onDisk):", "case f != nil && !w.all && !onDisk:"},
	}, 50},
	{"nothing is synced", "internal/storage/raftlog/writer.go", []edit{
		{"if err := w.log.segments.Sync(); err != nil {", "if err := error(nil); err != nil {"},
	}, 50},
	{"votes are not recorded", "internal/storage/raftlog/writer.go", []edit{
		{"w.flushers.state.SetVote(w.log.group, term, vote)", "w.flushers.state.SetVote(w.log.group, term, 0)"},
	}, 500},
	{"a leader serves before it has applied what earlier ones stored", "internal/replication/replica/core.go", []edit{
		{"c.firstOwn > 0 && c.applied >= c.firstOwn", "c.firstOwn > 0"},
	}, 50},
	{"a leader that was deposed goes on with the head that it had", "internal/replication/replica/acks.go", []edit{
		{"func (p *partitionCore) lead() {\n\tinvariant.Check(p.flight.empty(), \"entries of an earlier term are in flight when a leader begins to serve\")\n" +
			"\tp.head, p.next, p.starting = dedupe.NewHead(p.table), p.high, p.logStart\n", "func (p *partitionCore) lead() {\n"},
		{"func (p *partitionCore) follow() {\n\tp.head, p.next, p.starting = dedupe.NewHead(p.table), p.high, p.logStart\n",
			"func (p *partitionCore) follow() {\n"},
	}, 500},
	{"only the leader forgets", "internal/replication/replica/apply.go", []edit{
		{"\t\tp.table.Forget(list)\n", "\t\tif p.firstOwn > 0 {\n\t\t\tp.table.Forget(list)\n\t\t}\n"},
	}, 100},
	{"min.insync.replicas is not waited for", "internal/replication/replica/followers.go", []edit{
		{"f.enough = f.match[max(len(f.match)-f.minInSync, 0)]", "f.enough = everything"},
	}, 50},
	{"a read is confirmed by nobody", "internal/replication/replica/reads.go", []edit{
		{"case !c.several():\n\t\tanswer(nil)", "case c.served():\n\t\tanswer(nil)"},
	}, 300},
	{"a leader that does not know that it was deposed refuses for good", "internal/replication/replica/verdict.go", []edit{
		{"\tp.confirm(func(err error) {\n\t\tif v.confirmed = err == nil", "\tv.confirmed = true\n\tp.confirm(func(err error) {\n\t\tif v.confirmed = err == nil"},
		// and at once: within the second for which a gap is doubted most such leaders have stepped down
		{"pronounce() {\n", "pronounce() {\n\tp.succession = partitionCore{}.succession\n"},
	}, 400},
	{"an installed snapshot brings no producers", "internal/replication/replica/acks.go", []edit{
		{"p.table = parsed.(*dedupe.Table)", "p.table, _ = parsed.(*dedupe.Table), 0\n\tp.table = dedupe.New(dedupe.RulesVersion, 0)"},
	}, 100},
	{"waiters of what was cut off hear of success", "internal/replication/replica/acks.go", []edit{
		{"p.abandon(gone, ErrCutOff)", "for _, f := range gone {\n\t\tf.each(p.release)\n\t}"},
	}, 100},
	{"a leader that steps down drops its head, and keeps those who wait for what is cut off", "internal/replication/replica/acks.go", []edit{
		{"gone := p.flight.cutOff(from)", "var gone []inFlight"},
	}, 100},
	{"each replica expires producers by its own clock", "internal/replication/replica/producers.go", []edit{
		{"\tp.forget(now, seglog.KindExpire, max(p.settings.ProducerExpiration, p.host.ProducerExpirationMin()), p.head.Producers())\n",
			"\tif p.flight.empty() {\n\t\tidle := p.head.Idle(p.idleBefore(now, p.settings.ProducerExpiration), 100)\n\t\tp.table.Forget(idle)\n\t}\n"},
	}, 100},
	{"sequences wrap one too early", "internal/replication/dedupe/producer.go", []edit{
		{"return batch.AddSequence(p.last[p.n-1], 1) }", "return batch.AddSequence(p.last[p.n-1], 1) % math.MaxInt32 }"},
	}, 300},
	{"the end of a segment that is active again is not asked for", "internal/replication/replica/core.go", []edit{
		{"\t\tc.rolling = 0 // the segment behind it may be gone\n", ""},
	}, 300},
}

var foundAt = regexp.MustCompile(`seed \d+: .*`)

// bug is a planted bug of either simulation.
type bug interface {
	// describe returns the bug's name and the number of seeds, from 1 on, that must find it.
	describe() (name string, within uint64)
	overlay() overlay
	// find runs the simulation with the bug, and returns what it reported; "" for nothing.
	find(ctx context.Context, cfg config, tmp string) (string, error)
}

func allBugs() (bugs []bug) {
	for _, p := range plants {
		bugs = append(bugs, p)
	}
	for _, p := range nodePlants {
		bugs = append(bugs, p)
	}
	return bugs
}

// plantAll plants each bug, and demands that it is found in time.
func plantAll(ctx context.Context, cfg config, out io.Writer) (err error) {
	tmp, err := os.MkdirTemp("", "sim")
	if err != nil {
		return runner.Exit(2, err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(tmp)) }()
	planted, missed := 0, 0
	for _, b := range allBugs() {
		name, within := b.describe()
		if !strings.Contains(name, cfg.only) {
			continue
		}
		planted++
		found, err := b.find(ctx, cfg, tmp)
		if err != nil {
			return runner.Exit(2, fmt.Errorf("plant %q: %w", name, err))
		}
		if found == "" {
			missed++
			found = fmt.Sprintf("NOT FOUND within %d seeds", within)
		}
		fmt.Fprintf(out, "%s: %s\n", name, found)
	}
	switch {
	case planted == 0:
		return runner.Exit(2, fmt.Errorf("--only %q matches no planted bug", cfg.only))
	case missed > 0:
		return errFound
	}
	return nil
}

func (p plant) describe() (string, uint64) { return p.name, p.within }
func (p plant) overlay() overlay           { return overlay{p.file: p.edits} }

func (p plant) find(ctx context.Context, cfg config, tmp string) (string, error) {
	binary, err := p.overlay().build(ctx, replicaSim, tmp)
	if err != nil {
		return "", err
	}
	f := &field{binary: binary, dir: tmp, next: 1, counts: map[string]int{}}
	f.more = func(done uint64) bool { return done < p.within }
	f.run(ctx, cfg.parallel)
	return cmp.Or(foundAt.FindString(f.found), f.found), ctx.Err()
}
