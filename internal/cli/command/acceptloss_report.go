package command

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/oncemq/oncemq/internal/cli/escape"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/offline"
)

// acceptedLoss is the output of accept-loss.
type acceptedLoss struct {
	Topic          string          `json:"topic"`
	Partition      int32           `json:"partition"`
	Lost           lossReport      `json:"lost"`
	Groups         []affectedGroup `json:"groups"`
	GroupsComplete bool            `json:"groups_complete"`

	compacted bool
}

type affectedGroup struct {
	Group     string `json:"group"`
	Committed int64  `json:"committed"`
	NewOffset int64  `json:"new_offset"`
	Clamped   bool   `json:"clamped"`
	Command   string `json:"command,omitempty"` // empty if Clamped
}

func newAcceptedLoss(plan offline.DiscardPlan) acceptedLoss {
	p := plan.Partition
	a := acceptedLoss{Topic: p.Topic, Partition: p.Partition, Lost: newLossReport(p.Loss), Groups: []affectedGroup{}, GroupsComplete: plan.GroupsComplete}
	a.compacted = p.Prefix.CleanPoint > 0 && len(a.Lost.Gaps)+len(a.Lost.Ranges) > 0
	for _, g := range plan.Groups {
		affected := affectedGroup{Group: g.Name, Committed: int64(g.Committed), NewOffset: int64(g.Resume), Clamped: g.Clamped}
		if !g.Clamped {
			affected.Command = a.resetCommand(g.Name, affected.NewOffset)
		}
		a.Groups = append(a.Groups, affected)
	}
	return a
}

// resetCommand returns the shell command that commits an offset for a group.
func (a acceptedLoss) resetCommand(group string, offset int64) string {
	return fmt.Sprintf("oncemq group reset --topic %s:%d --to %d --execute -- %s", a.Topic, a.Partition, offset, shellQuote(group))
}

// preview describes the effect on consumer groups before the confirmation.
func (a acceptedLoss) preview() string {
	var b strings.Builder
	for _, g := range a.Groups {
		action := "it would be moved to"
		if !g.Clamped {
			action = "you would have to reset it to"
		}
		_ = escape.Linef(&b, "    group %s has committed offset %d: %s %d", shellQuote(g.Group), g.Committed, action, g.NewOffset)
	}
	if a.compacted {
		b.WriteString("    the partition is compacted: keys whose newest record is lost would be missing, or have an older value\n")
	}
	if a.Topic == metadata.OffsetsTopic && len(a.Lost.Ranges) > 0 {
		b.WriteString("    the lost records are offset commits: groups would resume at an earlier commit, or by auto.offset.reset\n")
	}
	return b.String()
}

// String describes the result, and what the operator still has to do.
func (a acceptedLoss) String() string {
	var b, commands strings.Builder
	_ = escape.Linef(&b, "%s/%d is repaired; lost: %v", a.Topic, a.Partition, a.Lost)
	if len(a.Lost.Keys) > 0 {
		_ = escape.Linef(&b, "forgotten: %s", describeForgottenKeys(a.Lost.Keys))
	}
	for _, g := range a.Groups {
		if g.Clamped {
			_ = escape.Linef(&b, "group %s: committed offset moved from %d to %d", shellQuote(g.Group), g.Committed, g.NewOffset)
		} else {
			_ = escape.Linef(&commands, "  %s", g.Command)
		}
	}
	if a.GroupsComplete || len(a.Lost.Ranges) == 0 {
		return b.String()
	}
	_ = escape.Linef(&b, "ACTION NEEDED: this node cannot change all of %s, and consumers may skip records.", metadata.OffsetsTopic)
	b.WriteString("Stop the consumers of this partition, start this node, and before any consumer starts again:\n")
	b.WriteString(commands.String())
	b.WriteString("  oncemq group describe   # this node may not know every group or its latest commit\n")
	for _, r := range a.Lost.Ranges {
		side, offset := "below", a.Lost.Begin
		if r.ToEnd {
			side, offset = "above", a.Lost.End
		}
		_ = escape.Linef(&b, "  # for each GROUP that is still %s offset %d: %s", side, offset, a.resetCommand("GROUP", offset))
	}
	return b.String()
}

var shellWord = regexp.MustCompile(`^[\w.-]+$`)

// shellQuote makes a name chosen by a client safe to print to a terminal and to paste into a shell.
func shellQuote(name string) string {
	if shellWord.MatchString(name) {
		return name
	}
	if escape.Text(name) == name {
		return "'" + strings.ReplaceAll(name, "'", `'\''`) + "'"
	}
	var escaped strings.Builder
	for _, c := range []byte(name) {
		fmt.Fprintf(&escaped, `\x%02x`, c)
	}
	return "$'" + escaped.String() + "'"
}
