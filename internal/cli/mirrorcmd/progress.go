package mirrorcmd

import (
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror"
)

// summary is the state of a copier, for the status line, --json and the metrics.
type summary struct {
	// Checkpoint is the time of this process's last complete checkpoint, or null before the first.
	Checkpoint *time.Time `json:"checkpoint"`
	Fault      string     `json:"fault,omitempty"` // why the checkpoint does not advance
	Topics     int        `json:"topics"`          // the number of mirrors
	Partitions int        `json:"partitions"`      // the number of their partitions
	// Stopped is the number of partitions that need an operator, for example because the source has
	// diverged.
	Stopped int `json:"stopped_partitions"`
	Groups  int `json:"groups"` // the number of groups that the last checkpoint has copied
	// Lag is the number of offsets by which the mirrors are behind the source's high watermarks, as
	// last seen.
	Lag     int64 `json:"lag"`
	Records int64 `json:"copied_records"` // the records that this process has stored
	Bytes   int64 `json:"copied_bytes"`   // the size of their batches
	// ACLDifferences is the number of ACLs and quotas that --acls has left different. The log names them.
	ACLDifferences int64 `json:"acl_differences"`
	// Differences say what an application would miss on the mirrors, by the last comparison.
	Differences []adminapi.Difference `json:"differences,omitempty"`

	checkpoints int64
	topicLags   []topicLag // ordered by topic
}

type topicLag struct {
	topic string
	lag   int64
}

func newSummary(p mirror.Progress) summary {
	s := summary{
		Checkpoint:     timeOrNil(p.Checkpoint),
		Fault:          p.Fault,
		Partitions:     len(p.Partitions),
		Groups:         p.Groups,
		Records:        p.Records,
		Bytes:          p.Bytes,
		Differences:    p.Differences,
		ACLDifferences: p.ACLDifferences,
		checkpoints:    p.Checkpoints,
	}
	for i, partition := range p.Partitions {
		if i == 0 || partition.Topic != p.Partitions[i-1].Topic {
			s.topicLags = append(s.topicLags, topicLag{topic: partition.Topic})
		}
		s.topicLags[len(s.topicLags)-1].lag += partition.Lag
		s.Lag += partition.Lag
		if partition.Stopped {
			s.Stopped++
		}
	}
	s.Topics = len(s.topicLags)
	return s
}

// line returns the status line.
func (s summary) line(now time.Time) string {
	checkpoint := "no checkpoint yet"
	if s.Checkpoint != nil {
		checkpoint = fmt.Sprintf("checkpoint %v ago", now.Sub(*s.Checkpoint).Truncate(time.Second))
	}

	line := fmt.Sprintf("%s, lag %s, %s, copied %s (%s)", humanize.Count(int64(s.Topics), "topic"), humanize.Int(s.Lag),
		checkpoint, cmdutil.FormatRecords(s.Records), cmdutil.FormatBytes(float64(s.Bytes)))
	if n := len(s.Differences); n > 0 {
		line += "; " + humanize.Count(int64(n), "difference")
	}
	if s.Fault != "" {
		line += "; fault: " + s.Fault
	}
	return line
}

// showProgress keeps a status line on a terminal, and prints JSON if asked, until end is called.
func showProgress(env cmdutil.Env, n *cmdutil.Reporter, summarize func() summary, asJSON bool) (end func()) {
	if !asJSON {
		return n.Watch(func(time.Duration) string { return summarize().line(env.Now()) })
	}

	var printed summary
	printNews := func() {
		if s := summarize(); s.checkpoints != printed.checkpoints || s.Fault != printed.Fault {
			printed = s
			_ = cmdutil.PrintJSON(env.Out, s) // the copy matters more than its report
		}
	}
	return cmdutil.Every(cmdutil.ProgressInterval, printNews, printNews)
}
