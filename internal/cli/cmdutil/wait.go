package cmdutil

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

const (
	// waitInterval is the pause between the status requests of --wait.
	waitInterval = 500 * time.Millisecond
	// progressLineInterval is the least time between progress lines if stderr is not a terminal.
	progressLineInterval = 5 * time.Second
	// stepBytes is how much a partition counts towards the progress, besides its bytes.
	stepBytes = 1 << 20
	barWidth  = 20
)

// WorkLeft is what remains of an operation. It is complete when Steps is 0.
type WorkLeft struct {
	Steps int
	Bytes int64
	Text  string // Steps in words
}

// Goal derives the remaining work from a status. An error means that the goal will not be reached.
type Goal func(adminapi.Status) (WorkLeft, error)

// UntilMoved is the Goal that no partition is moving.
func UntilMoved(s adminapi.Status) (WorkLeft, error) {
	return WorkLeft{Steps: s.Moving, Bytes: s.BytesLeft, Text: humanize.Count(int64(s.Moving), "partition") + " moving"}, nil
}

// Wait shows the progress on stderr until a goal is reached, and returns the latest status. It
// outlasts any outage of the cluster. Only a confirmed status counts, since an outdated one may be
// from before the operation.
func (a *ClusterAdmin) Wait(ctx context.Context, arguments adminapi.StatusArguments, done Goal) (latest adminapi.Status, err error) {
	arguments.Listed = max(arguments.Listed, 1)
	view := waitView{reporter: a.reporter, start: a.reporter.now()}
	defer view.reporter.ClearStatus()
	for {
		s, err := a.Status(ctx, arguments, true)
		if _, rejected := errors.AsType[adminclient.RejectedError](err); rejected && !adminclient.OutcomeUnknown(err) {
			return latest, err
		}
		if err == nil {
			latest = s
			left, err := done(s)
			if err != nil || left.Steps == 0 {
				return latest, err
			}
			view.update(left, s)
		} else if ctx.Err() == nil {
			view.show("no status, retrying: " + err.Error())
		}
		if !delay.Sleep(ctx, waitInterval) {
			return latest, fmt.Errorf("%w: only the wait has ended, and the cluster continues; see `oncemq cluster status`", ErrInterrupted)
		}
	}
}

// waitView shows progress: as a bar on a terminal, and otherwise as occasional lines.
type waitView struct {
	reporter *Reporter
	start    time.Time

	workMax int64   // the most work that was left
	part    float64 // done so far; it never decreases, although new moves may start
	line    string  // the latest progress line
	lineAt  time.Time
}

func (v *waitView) update(left WorkLeft, s adminapi.Status) {
	work := left.Bytes + stepBytes*int64(left.Steps)
	v.workMax = max(v.workMax, work)
	v.part = max(v.part, 1-float64(work)/float64(v.workMax))
	text := left.Text
	if left.Bytes > 0 {
		text += ", " + FormatBytes(float64(left.Bytes)) + " to copy"
	}
	if len(s.Partitions) > 0 {
		p := s.Partitions[0]
		text += fmt.Sprintf("; %s/%d waits for %s", p.Topic, p.Partition, p.WaitsFor)
	}
	v.show(text)
}

func (v *waitView) show(text string) {
	now, percent := v.reporter.now(), int(100*v.part)
	if v.reporter.Terminal {
		filled := int(barWidth * v.part)
		v.reporter.SetStatus(fmt.Sprintf("[%s%s] %d %%, %.0f s: %s", strings.Repeat("#", filled), strings.Repeat("-", barWidth-filled),
			percent, now.Sub(v.start).Seconds(), text))
	} else if line := fmt.Sprintf("%d %%: %s", percent, text); line != v.line && now.Sub(v.lineAt) >= progressLineInterval {
		v.line, v.lineAt = line, now
		v.reporter.Printf("%s", line)
	}
}

// ShowBar shows a progress bar on a terminal, and otherwise occasional lines, until the returned
// function is called. It calls progress from another goroutine. part is from 0 to 1.
func (n *Reporter) ShowBar(progress func(took time.Duration) (part float64, text string)) (end func()) {
	view := waitView{reporter: n, start: n.now(), lineAt: n.now()}
	return Every(waitInterval, func() {
		part, text := progress(n.now().Sub(view.start))
		view.part = max(view.part, part)
		view.show(text)
	}, n.ClearStatus)
}
