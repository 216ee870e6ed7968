package command

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cli"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

func checkDataCommand() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "check-data DIR",
		Short: "Look for damage in a data directory",
		Long: `Read a data directory that no broker uses, check everything in it, and print for each partition
whether it would open, what is damaged (file and byte), and what would be lost if the partition
went on without that. Nothing is changed. All of the log is read: a start reads less.

Damage in one partition stops no broker: that partition answers KAFKA_STORAGE_ERROR (56), and
the others work. A partition with replicas on other nodes goes on there, while they are a majority.
Without a second copy, give up what is damaged with "oncemq accept-loss", or restore a backup of
the whole directory: but never on one node of several, which would forget what it has promised.

Exit codes: 0 sound; 1 failure; 2 wrong usage; 3 a broker uses the directory; 4 it is of a newer
format; 5 something is damaged.`,
		Example: `  oncemq check-data oncemq-data
  oncemq check-data oncemq-data --json | jq '.partitions[] | select(.sound | not)'`,
		Args: exactlyOne("data directory"),
	}
	jsonFlag(cmd, &asJSON, jsonUsage)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		resetSignals()
		return failed(checkData(environment(), args[0], asJSON))
	}
	return cmd
}

// endAtSignal has the first signal end the process at once, instead of asking for an end that a command does not look for.
// A crash may come at any moment as well.
func resetSignals() { signal.Reset(os.Interrupt, syscall.SIGTERM) }

func checkData(env cli.Env, dir string, asJSON bool) error {
	c, err := inspect(env, dir)
	if err != nil {
		return err
	}
	if asJSON {
		err = cli.PrintJSON(env.Out, c)
	} else {
		_, err = io.WriteString(env.Out, c.String())
	}
	return errors.Join(err, c.err())
}

// inspect has the node look at a data directory, and shows how far it is.
func inspect(env cli.Env, dir string) (checkReport, error) {
	nodeEnv, err := offlineEnv()
	if err != nil {
		return checkReport{}, err
	}
	files := newProgressFS(nodeEnv.FS, dir)
	nodeEnv.FS = files
	defer env.Watch(files.progress)()
	found, err := node.Inspect(nodeEnv, dir)
	if err != nil {
		return checkReport{}, err
	}
	return newCheckReport(dir, found), nil
}

// storage is as much of the node's surroundings as the offline commands need.
func offlineEnv() (node.Env, error) {
	boot, err := broker.BootID()
	return node.Env{FS: vfs.InheritingOwner(), Boot: boot}, err
}

// checked is what was found in a data directory, as JSON.
type checkReport struct {
	Directory  string            `json:"directory"`
	Cluster    string            `json:"cluster"`
	Sound      bool              `json:"sound"`
	Corruption []string          `json:"damage"` // of what all partitions need: no broker starts
	Notes      []string          `json:"notes"`
	Partitions []partitionReport `json:"partitions"`
}

type partitionReport struct {
	Topic      string       `json:"topic"`
	Partition  int32        `json:"partition"`
	Directory  string       `json:"directory"`
	Sound      bool         `json:"sound"`
	Opens      bool         `json:"opens"`
	WhyNot     string       `json:"why_not,omitempty"`
	Begin      int64        `json:"begin_offset"`
	End        int64        `json:"end_offset"`
	Segments   int          `json:"segments"`
	Bytes      int64        `json:"bytes"`
	Corruption []corruption `json:"damage"`
	Lost       *lossReport  `json:"would_be_lost"`
	Advice     string       `json:"advice,omitempty"` // when it is damaged, and nothing can be given up
	TornBytes  int64        `json:"torn_bytes"`
	Unfinished []string     `json:"unfinished"`
	Notes      []string     `json:"notes"`
}

type corruption struct {
	File   string `json:"file"`
	Byte   int64  `json:"byte"`
	Detail string `json:"detail"`
}

// lost is what accept-loss discards.
type lossReport struct {
	From    int64       `json:"first_offset"` // the log start if no record is lost
	Records int64       `json:"records_at_least"`
	Ranges  []lostRange `json:"ranges"`
	Begin   int64       `json:"new_begin_offset"`
	End     int64       `json:"new_end_offset"`
}

type lostRange struct {
	From    int64 `json:"first_offset"`
	Records int64 `json:"records"`
	ToEnd   bool  `json:"to_end"` // unreadable entries at the end may hold more than Records
}

func newLossReport(loss raftlog.Loss) lossReport {
	kept := loss.Kept()
	l := lossReport{From: int64(loss.First()), Records: loss.Records(), Ranges: []lostRange{}, Begin: int64(kept.First), End: int64(kept.Next)}
	if loss.Head.Len() > 0 {
		l.Ranges = append(l.Ranges, lostRange{From: int64(loss.Head.First), Records: loss.Head.Len()})
	}
	if loss.Truncates {
		l.Ranges = append(l.Ranges, lostRange{From: int64(loss.Tail.First), Records: loss.Tail.Len(), ToEnd: true})
	}
	return l
}

// String lists the lost ranges.
func (l lossReport) String() string {
	var ranges []string
	for _, r := range l.Ranges {
		if records := cli.FormatCount(r.Records, "record"); r.ToEnd {
			ranges = append(ranges, fmt.Sprintf("offset %d to the end of the log (at least %s)", r.From, records))
		} else if r.Records == 1 {
			ranges = append(ranges, fmt.Sprintf("offset %d", r.From))
		} else {
			ranges = append(ranges, fmt.Sprintf("offsets %d to %d (%s)", r.From, r.From+r.Records-1, records))
		}
	}
	return cmp.Or(strings.Join(ranges, " and "), "no records")
}

// describeOffsets describes the records from begin up to, but not including, end.
func describeOffsets(begin, end int64) string {
	if begin == end {
		return fmt.Sprintf("no records, the next offset is %d", end)
	}
	return fmt.Sprintf("offsets %d to %d", begin, end-1)
}

// checkedOf makes of what the node found what is printed.
func newCheckReport(dir string, found node.Inspection) checkReport {
	c := checkReport{
		Directory: dir, Cluster: found.Cluster, Corruption: append([]string{}, found.Problems...), Notes: append([]string{}, found.Warnings...),
		Partitions: []partitionReport{},
	}
	for _, g := range found.Groups {
		switch {
		case g.Deleted:
			c.Notes = append(c.Notes, g.Dir+" is of a deleted topic: a start removes it")
			continue
		case g.Topic == "": // raft0: what is wrong with it is damage of the whole node
			for _, w := range g.Warnings {
				c.Notes = append(c.Notes, "raft0: "+w)
			}
			continue
		}
		c.Partitions = append(c.Partitions, newPartitionReport(g, found.MultiNode))
	}
	c.Sound = c.err() == nil
	if !c.Sound && found.MultiNode {
		c.Notes = append(c.Notes, restoreWarning)
	}
	return c
}

func newPartitionReport(g node.GroupInspection, multiNode bool) partitionReport {
	p := partitionReport{
		Topic: g.Topic, Partition: g.Partition, Directory: g.Dir, Opens: g.Opens, Sound: g.Opens && len(g.Findings) == 0, WhyNot: g.OpenError,
		Begin: int64(g.LogStart), End: int64(g.Next), Segments: g.Segments, Bytes: g.Bytes, Corruption: []corruption{}, TornBytes: g.TornBytes,
		Unfinished: append([]string{}, g.Unfinished...), Notes: append([]string{}, g.Warnings...),
	}
	for _, f := range g.Findings {
		p.Corruption = append(p.Corruption, corruption{f.File, f.Position, f.Detail})
	}
	if g.Salvageable {
		p.Lost = new(newLossReport(g.Loss))
	} else if !p.Sound {
		p.Advice = advice(g.Replicas, multiNode)
	}
	return p
}

const restoreWarning = "never restore one node of a cluster from a backup: it would forget its votes and what it has acknowledged"

// advice is what is left to do for a damaged partition of which nothing can be given up.
func advice(replicas int, multiNode bool) string {
	switch {
	case replicas > 2:
		return "leave it as it is and start the node: the other replicas go on while they are a majority; repair from them is not built yet"
	case replicas == 2:
		return "the other replica has the records, but is no majority without this one; repair from it is not built yet"
	case multiNode:
		return "it cannot go on without what is damaged: delete the topic, or restore all nodes together"
	}
	return "it cannot go on without what is damaged: restore a backup"
}

func (p partitionReport) name() string { return fmt.Sprintf("%s/%d", p.Topic, p.Partition) }

// String is what a person reads.
func (c checkReport) String() string {
	var b strings.Builder
	for _, d := range c.Corruption {
		fmt.Fprintf(&b, "DAMAGED, no broker can start: %s\n", d)
	}
	for _, n := range c.Notes {
		fmt.Fprintf(&b, "note: %s\n", n)
	}
	for _, p := range c.Partitions {
		b.WriteString(p.String())
	}
	return b.String()
}

// String is what a person reads.
func (p partitionReport) String() string {
	var b strings.Builder
	state := "sound"
	switch {
	case !p.Opens && len(p.Corruption) > 0: // which says why
		state = "DAMAGED, cannot be opened"
	case !p.Opens:
		state = "DAMAGED, cannot be opened: " + p.WhyNot
	case !p.Sound:
		state = "DAMAGED, can be opened, but what is damaged cannot be read"
	}
	fmt.Fprintf(&b, "%s: %s\n", p.name(), state)
	offsets := describeOffsets(p.Begin, p.End)
	fmt.Fprintf(&b, "    %s; %s in %s, %s\n", offsets, cli.FormatCount(p.Bytes, "byte"), cli.FormatCount(int64(p.Segments), "segment"), p.Directory)
	for _, d := range p.Corruption {
		fmt.Fprintf(&b, "    damage: %s, byte %d: %s\n", d.File, d.Byte, d.Detail)
	}
	switch {
	case p.Lost != nil:
		fmt.Fprintf(&b, "    accept-loss would lose: %v\n", p.Lost)
		fmt.Fprintf(&b, "    accept-loss would keep: %s\n", describeOffsets(p.Lost.Begin, p.Lost.End))
	case !p.Sound:
		fmt.Fprintf(&b, "    %s\n", p.Advice)
	}
	if p.TornBytes > 0 {
		fmt.Fprintf(&b, "    a start cuts off %d bytes that were never acknowledged\n", p.TornBytes)
	}
	for _, u := range p.Unfinished {
		fmt.Fprintf(&b, "    a start finishes: %s\n", u)
	}
	for _, n := range p.Notes {
		fmt.Fprintf(&b, "    note: %s\n", n)
	}
	return b.String()
}

// verdict is an error when something is damaged.
func (c checkReport) err() error {
	corrupt := 0
	for _, p := range c.Partitions {
		if !p.Sound {
			corrupt++
		}
	}
	switch {
	case len(c.Corruption) > 0:
		return fmt.Errorf("%w: no broker can start on %s", node.ErrCorrupt, c.Directory)
	case corrupt > 0:
		return fmt.Errorf("%w: %d of %d partitions", node.ErrCorrupt, corrupt, len(c.Partitions))
	}
	return nil
}
