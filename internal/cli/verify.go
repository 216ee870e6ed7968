package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/tools/verify"
)

// VerifyOptions configures Verify, which sets Topic.Name and Logf itself.
type VerifyOptions struct {
	verify.Options
	Cluster Brokers // replaces Options.Brokers and Options.Security
	JSON    bool
}

// Verify checks that a cluster stores each record exactly once, and prints a report. It returns nil
// only if the run passed. The end of ctx ends the load early, and the end of abort ends the run.
func Verify(ctx, abort context.Context, env Env, o VerifyOptions) error {
	n := env.reporter()
	// This explains a wrong address at once, where the run would retry until its timeout.
	c, err := connectToNodes(ctx, o.Cluster, n)
	if err != nil {
		return err
	}
	c.close()
	o.Brokers, o.Security = o.Cluster.Addresses, o.Cluster.Security

	o.Topic.Name = fmt.Sprintf("oncemq-verify-%s-%012x", env.Now().UTC().Format("20060102-150405"), int64(env.Random()*(1<<48)))
	o.Logf = n.printf
	var progress verify.Progress
	endProgress := showVerifyProgress(n, env.Now, o.Duration, &progress)
	endNotice := context.AfterFunc(ctx, func() { n.printf("stopping: checking what was written; interrupt again to abort") })
	report, err := verify.Run(abort, ctx, o.Options, &progress)
	endNotice()
	endProgress()

	leftover, _ := errors.AsType[*verify.LeftoverError](err)
	if report == nil && ctx.Err() != nil {
		if err = fmt.Errorf("%w: nothing was checked", ErrInterrupted); leftover != nil {
			err = errors.Join(err, leftover)
		}
	}
	if leftover != nil {
		err = errors.Join(err, leftoverAdvice(leftover.Topic, o.Cluster))
	}
	if report == nil {
		return err
	}
	result := newVerifyResult(report, o)
	return errors.Join(result.print(env.Out, o.JSON), result.err(), err)
}

// showVerifyProgress shows the counts until the returned function is called: as a status line on a
// terminal, and otherwise as a line every 1 to 10 seconds, depending on the duration.
func showVerifyProgress(n *reporter, now func() time.Time, duration time.Duration, p *verify.Progress) (end func()) {
	text := func(took time.Duration) string {
		acknowledged := p.Acknowledged.Load() // before Sent, so that it is never higher
		return fmt.Sprintf("%.0f s: %s sent, %s acknowledged, %s read back",
			took.Seconds(), formatRecords(p.Sent.Load()), humanize.Int(acknowledged), humanize.Int(p.Read.Load()))
	}
	if n.terminal {
		return n.watch(now, text)
	}
	start := now()
	return every(min(max(duration/10, time.Second), 10*time.Second), func() { n.printf("%s", text(now().Sub(start))) }, func() {})
}
