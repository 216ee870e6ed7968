package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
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

// workLeft is what remains of an operation. It is complete when steps is 0.
type workLeft struct {
	steps int
	bytes int64
	text  string // steps in words
}

// goal derives the remaining work from a status. An error means that the goal will not be reached.
type goal func(adminapi.Status) (workLeft, error)

func untilMoved(s adminapi.Status) (workLeft, error) {
	return workLeft{s.Moving, s.BytesLeft, FormatCount(int64(s.Moving), "partition") + " moving"}, nil
}

func untilHealthy(s adminapi.Status) (workLeft, error) {
	down := nodeIDs(s, func(n adminapi.Node) bool { return !n.Up && metadataRole(s.Quorum, n.ID) == "voter" })
	switch {
	case s.Affected > 0:
		return workLeft{s.Affected, s.BytesLeft, FormatCount(int64(s.Affected), "partition") + " left"}, nil
	case len(down) > 0:
		return workLeft{steps: 1, text: "the metadata quorum waits for " + nameNodes(down)}, nil
	case s.Quorum.Moving:
		return workLeft{steps: 1, text: "the metadata quorum is changing"}, nil
	}
	return workLeft{}, nil
}

func untilDrained(node int32) goal {
	return func(s adminapi.Status) (workLeft, error) {
		n, _ := findNode(s, node)
		if n.State == adminapi.NodeActive {
			return workLeft{}, fmt.Errorf("another operator canceled the drain of node %d", node)
		}
		leaders := max(n.Leaders-n.SoleLeaders, 0)
		text := FormatCount(int64(leaders), "leader") + " left"
		unable := nodeIDs(s, func(other adminapi.Node) bool {
			return other.ID != node && (other.State != adminapi.NodeActive || !other.Up)
		})
		if len(unable) > 0 {
			text += " (none can go to " + nameNodes(unable) + ": drained, decommissioning or down)"
		}
		return workLeft{steps: leaders, text: text}, nil
	}
}

func untilRemoved(node int32) goal {
	return func(s adminapi.Status) (workLeft, error) {
		switch n, _ := findNode(s, node); {
		case n.State == adminapi.NodeRemoved:
			return workLeft{}, nil
		case n.State != adminapi.NodeDecommissioning:
			return workLeft{}, fmt.Errorf("another operator canceled the decommission of node %d", node)
		case n.WaitsFor != "":
			return workLeft{n.Replicas + 1, s.BytesLeft, "waiting for " + n.WaitsFor}, nil
		case n.Replicas == 0:
			return workLeft{steps: 1, text: "leaving the metadata quorum"}, nil
		default:
			return workLeft{n.Replicas + 1, s.BytesLeft, FormatCount(int64(n.Replicas), "replica") + " left"}, nil
		}
	}
}

// untilReplicated is the goal of a status that is restricted to one topic.
func untilReplicated(factor int16) goal {
	return func(s adminapi.Status) (workLeft, error) {
		replicas := 0
		for _, n := range s.Nodes {
			replicas += n.Replicas
		}
		if s.Moving == 0 && replicas != s.PartitionCount*int(factor) {
			return workLeft{}, errors.New("another operator canceled or changed the moves: see `oncemq topic describe`")
		}
		return untilMoved(s)
	}
}

// wait shows the progress on stderr until a goal is reached, and returns the latest status. It
// outlasts any outage of the cluster. Only a confirmed status counts, since an outdated one may be
// from before the operation.
func (a *clusterAdmin) wait(ctx context.Context, env Env, arguments adminapi.StatusArguments, done goal) (latest adminapi.Status, err error) {
	arguments.Listed = max(arguments.Listed, 1)
	view := waitView{reporter: a.reporter, now: env.Now, start: env.Now()}
	defer view.reporter.clearStatus()
	for {
		s, err := a.status(ctx, arguments, true)
		if _, rejected := errors.AsType[adminclient.RejectedError](err); rejected && !adminclient.OutcomeUnknown(err) {
			return latest, err
		}
		if err == nil {
			latest = s
			left, err := done(s)
			if err != nil || left.steps == 0 {
				return latest, err
			}
			view.update(left, s)
		} else if ctx.Err() == nil {
			view.show("no status, retrying: " + err.Error())
		}
		select {
		case <-ctx.Done():
			return latest, fmt.Errorf("%w: only the wait has ended, and the cluster continues; see `oncemq cluster status`", ErrInterrupted)
		case <-time.After(waitInterval):
		}
	}
}

// waitView shows progress: as a bar on a terminal, and otherwise as occasional lines.
type waitView struct {
	reporter *reporter
	now      func() time.Time
	start    time.Time

	workMax int64   // the most work that was left
	part    float64 // done so far; it never decreases, although new moves may start
	line    string  // the latest progress line
	lineAt  time.Time
}

func (v *waitView) update(left workLeft, s adminapi.Status) {
	work := left.bytes + stepBytes*int64(left.steps)
	v.workMax = max(v.workMax, work)
	v.part = max(v.part, 1-float64(work)/float64(v.workMax))
	text := left.text
	if left.bytes > 0 {
		text += ", " + FormatBytes(float64(left.bytes)) + " to copy"
	}
	if len(s.Partitions) > 0 {
		p := s.Partitions[0]
		text += fmt.Sprintf("; %s/%d waits for %s", p.Topic, p.Partition, p.WaitsFor)
	}
	v.show(text)
}

func (v *waitView) show(text string) {
	now, percent := v.now(), int(100*v.part)
	if v.reporter.terminal {
		filled := int(barWidth * v.part)
		v.reporter.setStatus(fmt.Sprintf("[%s%s] %d %%, %.0f s: %s", strings.Repeat("#", filled), strings.Repeat("-", barWidth-filled),
			percent, now.Sub(v.start).Seconds(), text))
	} else if line := fmt.Sprintf("%d %%: %s", percent, text); line != v.line && now.Sub(v.lineAt) >= progressLineInterval {
		v.line, v.lineAt = line, now
		v.reporter.printf("%s", line)
	}
}
