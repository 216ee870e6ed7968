package group

import (
	"bufio"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// This file has the parts of `group describe` that say what keeps a share group's records waiting.

const (
	// heldDefault and heldMax are the default and the limit of --held.
	heldDefault, heldMax = 20, 100_000
	// stoppedNamedMax limits the partitions that a line about a stop names.
	stoppedNamedMax = 5
)

// addHeldKeys lists up to limit held keys of each group.
func addHeldKeys(ctx context.Context, c *cmdutil.Connection, groups []adminclient.Group, limit int, missing *adminclient.Failures) {
	for i := range groups {
		g := &groups[i]
		var err error
		g.Holds, _, err = c.HeldKeys(ctx, g, adminclient.RecordPosition{}, limit)
		missing.Add(err, "describe group %s", escape.Name(g.Group))
	}
}

// shareKind returns the words for a share group in its summary.
func shareKind(g *adminclient.Group) string {
	kind := "share group"
	if g.Ordered {
		kind += ", ordered by key"
	}
	if g.Paused {
		kind += ", PAUSED"
	}
	return kind
}

// heldNote returns what follows the lag in a summary.
func heldNote(g *adminclient.Group) string {
	if g.Held == 0 {
		return ""
	}
	return ", " + humanize.Count(g.Held, "held key")
}

// printStops prints a line for each reason why partitions deliver nothing new. It leaves its write errors
// in out.
func printStops(out *bufio.Writer, g *adminclient.Group) {
	byReason := map[string][]string{}
	for _, p := range g.Partitions {
		if p.Stopped != "" {
			byReason[p.Stopped] = append(byReason[p.Stopped], fmt.Sprintf("%s/%d", escape.Name(p.Topic), p.Partition))
		}
	}

	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		stopped := byReason[reason]
		where := " in " + strings.Join(stopped[:min(len(stopped), stoppedNamedMax)], ", ")
		switch {
		case g.Paused:
			where = ""
		case len(stopped) > stoppedNamedMax:
			where += fmt.Sprintf(" and %d more", len(stopped)-stoppedNamedMax)
		}
		_ = escape.Linef(out, "delivery has stopped%s: %s", where, adminclient.ExplainStop(reason, g.Group))
	}
}

// printHeldKeys leaves its write errors in out.
func printHeldKeys(out *bufio.Writer, g *adminclient.Group) {
	if len(g.Holds) == 0 {
		return
	}

	t := cmdutil.NewTable("HELD KEY", "RECORD", "ATTEMPTS", "BLOCKED")
	for _, h := range g.Holds {
		t.Add(formatHeldKey(h), h.Position, h.Attempts, h.Waiting)
	}
	_ = t.Print(out)

	if unlisted := g.Held - int64(len(g.Holds)); unlisted > 0 {
		_ = escape.Linef(out, "and %d more, which --held %d lists", unlisted, min(g.Held, heldMax))
	}
	_ = escape.Linef(out, "a held key waits for `oncemq group retry %s RECORD` or `oncemq group skip %[1]s RECORD`", textfile.ShellWord(g.Group))
}

func formatHeldKey(h adminclient.HeldKey) string {
	switch {
	case h.Key == nil:
		return "?"
	case h.KeyTruncated:
		return string(h.Key) + "..."
	}
	return string(h.Key)
}
