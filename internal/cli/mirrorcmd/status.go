package mirrorcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror"
)

// statusOptions is the command line of `mirror status`.
type statusOptions struct {
	selection mirror.Selection
	maxAge    time.Duration
	json      bool
}

func statusCommand() *cobra.Command {
	var o statusOptions
	var selection selectionFlags
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the mirrors and their last checkpoints",
		Long: `Show the mirrors that you may describe. The command asks only the destination, and needs Describe on
the group oncemq-mirror.

  SOURCE      ID of the cluster that is copied.
  CHECKPOINT  The mirror has every record that the source had acknowledged by then, and the groups'
              offsets of that time. It is that of the oldest partition.
  STATUS      "ok", or why the mirror is not up to date.

Each "difference" below the table is something that an application would miss on the mirrors: records,
idempotency keys, offsets, settings or rights. The copier compares those at each checkpoint.

A second table has the promoted topics, with their last checkpoints and whether they were forced. They do
not affect the exit code. To get them as JSON, use "oncemq topic describe --json".

The exit code is 1 if there is no mirror, or none for a name in --topics, or if one is sealed or has a
difference, or if a checkpoint is missing, older than --max-age or has a fault. A backlog or an open
transaction counts only through the age, which is right only if this machine and the copier agree on
the time.

` + cmdutil.ClientHelp,
		Example: `  oncemq mirror status
  oncemq mirror status --topics payments --max-age 15s --json | jq .checkpoint`,
		Args: cmdutil.NoArguments,
	}
	client := cmdutil.ClientFlags(cmd)
	selection.addTopics(cmd)
	cmd.Flags().DurationVar(&o.maxAge, "max-age", adminclient.CheckpointAgeMax, "fail if a checkpoint is older than `DURATION`")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)

	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		o.selection, err = selection.parse()
		if err := cmp.Or(err, cmdutil.CheckPositive("--max-age", o.maxAge)); err != nil {
			return err
		}
		return client.Run(o.run)
	}
	return cmd
}

// mirrorStatus is the output of `mirror status` for one mirror.
type mirrorStatus struct {
	Topic   string `json:"topic"`
	Healthy bool   `json:"healthy"` // false if the mirror makes the command exit with 1
	// Problem says why the mirror is not healthy.
	Problem string `json:"problem,omitempty"`
	adminclient.MirrorStatus
	// Partitions is null if the checkpoints are unknown.
	Partitions []partitionStatus `json:"partitions"`
}

// partitionStatus is the last checkpoint of one partition.
type partitionStatus struct {
	Partition int `json:"partition"`
	// Offset is the source's high watermark at the checkpoint, or null without one.
	Offset     *int64     `json:"offset"`
	Checkpoint *time.Time `json:"checkpoint"`        // the checkpoint's time, or null without one
	Fault      string     `json:"fault,omitempty"`   // why the checkpoint does not advance
	Warning    string     `json:"warning,omitempty"` // what the partition may lack
}

func (o statusOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	mirrors, err := c.Mirrors(ctx, "")
	if err != nil {
		return err
	}

	now := env.Now()
	var list []mirrorStatus
	var names []string
	var unhealthy int64
	var unreadable error
	for _, m := range mirrors {
		if !o.selection.Topic(m.Topic) {
			continue
		}
		s := o.judge(m, now)
		list = append(list, s)
		names = append(names, m.Topic)
		unreadable = m.CheckpointErr
		if !s.Healthy {
			unhealthy++
		}
	}
	if len(list) == 0 {
		none := errors.New("no selected topic is a mirror that you may describe; `oncemq mirror run` creates mirrors")
		return readPromotions(ctx, env, c, o.selection).explainNoMirrors(env, none)
	}

	err = o.print(env.Out, list, now)
	if err == nil && !o.json { // scripts take each object for a mirror
		err = readPromotions(ctx, env, c, o.selection).print(env.Out)
	}
	if err := cmp.Or(err, unreadable); err != nil {
		return err
	}
	if unhealthy > 0 {
		return fmt.Errorf("not up to date: %s of %s", humanize.Int(unhealthy), humanize.Count(int64(len(list)), "mirror"))
	}
	if unmatched := o.selection.UnmatchedTopics(names); len(unmatched) > 0 {
		return fmt.Errorf("%q in --topics matches no mirror that you may describe", unmatched[0])
	}
	return nil
}

func (o statusOptions) judge(m adminclient.Mirror, now time.Time) mirrorStatus {
	s := mirrorStatus{Topic: m.Topic, MirrorStatus: m.Status(), Problem: m.Problem(now, o.maxAge)}
	s.Healthy = s.Problem == ""
	for i, c := range m.Checkpoints {
		p := partitionStatus{Partition: i, Fault: c.Fault, Warning: c.Warning}
		if c.Time > 0 {
			p.Offset = new(c.Offset)
			p.Checkpoint = timeOrNil(time.UnixMilli(c.Time))
		}
		s.Partitions = append(s.Partitions, p)
	}
	return s
}

func (o statusOptions) print(w io.Writer, list []mirrorStatus, now time.Time) error {
	if o.json {
		return cmdutil.PrintJSON(w, list...)
	}

	rows := cmdutil.NewTable("TOPIC", "SOURCE", "CHECKPOINT", "STATUS")
	for _, s := range list {
		checkpoint := formatCheckpoint(s.Checkpoint, now)
		if s.CheckpointError != "" {
			checkpoint = "?"
		}
		rows.Add(s.Topic, s.SourceClusterID, checkpoint, cmp.Or(s.Problem, "ok"))
	}
	err := rows.Print(w)

	printed := make(map[adminapi.Difference]bool)
	for _, s := range list {
		for _, d := range s.Differences {
			if !printed[d] {
				printed[d] = true
				err = cmp.Or(err, printDifference(w, d))
			}
		}
		if s.Warning != "" {
			err = cmp.Or(err, escape.Linef(w, "warning: %s: %s", escape.Name(s.Topic), escape.Name(s.Warning)))
		}
	}
	return err
}
