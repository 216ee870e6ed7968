package offlinecmd

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/offline"
)

const acceptLossHelp = `Bring a corrupt partition back online by discarding the corrupt records, together with the records
before or after them. Those records were acknowledged and are lost permanently. Corruption below
the log start offset loses no records, and deleted records stay deleted.

This is the last resort, for a partition with one replica. A running node repairs a replicated
partition from the other nodes without loss. On a single node, prefer a recent backup. First save
the intact records with "oncemq consume -e", while the broker still serves them. Then stop the
broker, since none may be using the directory.

The command prints every offset range that would be lost and asks for a confirmation phrase that
names the first offset; scripts pass it with --confirm. The discarded data stays next to the log in
quarantine files (.cut and .bad), which no broker reads. New files get their directory's owner.
If the command is interrupted, run it again: the partition accepts no writes until then.
--dry-run prints the plan, also as JSON, and changes nothing.

Consumer groups and share groups
  If the end of the log is lost, new records reuse its offsets, and a group that has committed a
  later offset would skip them. The command lists the groups whose offset is outside the kept
  records and moves it to the nearest kept offset. If __consumer_offsets is replicated, it prints
  the "oncemq group reset" commands to run instead. Stop the partition's consumers first, and
  restart them once their offsets are correct.

Producers
  A producer whose last batches are lost gets OUT_OF_ORDER_SEQUENCE_NUMBER (45) for its next batch.
  A producer whose state is lost entirely continues, but its retries are not deduplicated.

Transactions
  A transaction whose records stay may lose its marker. If the discarded data still proves the
  marker, it is written again. Otherwise the command lists the transaction's offsets: it is aborted
  unless its coordinator still knows the outcome, and read_committed consumers then skip them.

Compacted partitions
  A corrupt block or a missing file of the compacted part becomes an offset gap, and the log start
  offset stays. A key whose newest record is lost is then missing. The command says so if a key can
  get an older value instead, or a deleted key can come back.

Idempotency keys
  The keys of lost records are removed, so that their resends are stored. A corrupt key file is
  written again from the log. The command prints the offsets of any other records whose keys are
  lost. A resend of those is stored a second time.

Write-ahead log
  A node whose write-ahead log is corrupt does not start. If it is the only node, --wal restores
  the valid frames and discards the others. Every partition may then lose its newest records, and
  is treated as described above. The command prints what each one keeps. A partition that cannot be
  opened, for example because its files were moved, needs its own accept-loss afterward.

Exit codes
  0  success
  1  not confirmed, or failed
  2  usage error
  3  a broker is using the directory
  4  the directory has a newer format
  5  corruption that this command does not repair, such as of the state file or the metadata`

// AcceptLossCommand returns `oncemq accept-loss`.
func AcceptLossCommand() *cobra.Command {
	var o lossOptions
	var wal bool
	cmd := &cobra.Command{
		Use:   "accept-loss DIR {TOPIC/PARTITION | --wal}",
		Short: "Discard the corrupt part of a partition or of the write-ahead log",
		Long:  acceptLossHelp,
		Example: `  oncemq accept-loss /var/lib/oncemq payments/0
  oncemq accept-loss /var/lib/oncemq payments/0 --confirm 'lose payments/0 from 41237'
  oncemq accept-loss /var/lib/oncemq --wal`,
		Args: func(cmd *cobra.Command, args []string) error { return checkAcceptLossArgs(cmd, args, wal) },
	}
	cmd.Flags().StringVar(&o.confirm, "confirm", "", "confirmation `PHRASE`, instead of the prompt")
	cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, "only show what would be lost")
	cmd.Flags().BoolVar(&wal, "wal", false, "discard the corrupt part of the write-ahead log")
	cmdutil.JSONFlag(cmd, &o.asJSON, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		resetSignals()
		dir, err := cmdutil.ExpandHome(args[0])
		if err != nil {
			return err
		}
		if wal {
			return cmdutil.Failed(acceptWALLoss(cmdutil.EnvOf(cmd), dir, o))
		}
		return cmdutil.Failed(acceptLoss(cmdutil.EnvOf(cmd), dir, args[1], o))
	}
	return cmd
}

func checkAcceptLossArgs(cmd *cobra.Command, args []string, wal bool) error {
	if wal {
		if len(args) != 1 || args[0] == "" {
			return errors.New("--wal needs a data directory and no partition (see --help)")
		}
		return nil
	}
	if len(args) != 2 || args[0] == "" {
		return fmt.Errorf("expected a data directory and a partition: %s (see --help)", cmd.UseLine())
	}
	_, _, err := parsePartition(args[1])
	return err
}

// parsePartition parses TOPIC/PARTITION.
func parsePartition(text string) (topic string, partition int32, err error) {
	topic, number, ok := strings.Cut(text, "/")
	n, err := strconv.ParseInt(number, 10, 32)
	if !ok || err != nil || topic == "" || n < 0 {
		return "", 0, fmt.Errorf("%q is not TOPIC/PARTITION", text)
	}
	return topic, int32(n), nil
}

func acceptLoss(env cmdutil.Env, dir, name string, o lossOptions) error {
	out := env.Out
	if o.asJSON {
		env.Out = env.Err // keep the plan out of the JSON output
	}
	topic, partition, err := parsePartition(name)
	if err != nil {
		return err
	}
	found, err := inspect(env, dir)
	if err != nil {
		return err
	}
	if err := checkRepairable(found, topic, partition); err != nil {
		return err
	}
	dirEnv, err := offlineEnv()
	if err != nil {
		return err
	}
	report := func(plan offline.DiscardPlan) error {
		result := newAcceptedLoss(plan)
		if o.asJSON {
			return cmdutil.PrintJSON(out, result)
		}
		_, err := io.WriteString(out, result.String())
		return err
	}
	plan, err := offline.DiscardCorrupt(dirEnv, dir, topic, partition, func(plan offline.DiscardPlan) error {
		return confirmLoss(env, plan, o)
	}, report)
	if errors.Is(err, errDryRun) {
		planned := newAcceptedLoss(plan)
		planned.DryRun = true
		return o.endDryRun(out, planned)
	}
	return err
}

// lossOptions are the flags that accept-loss has with and without --wal.
type lossOptions struct {
	confirm        string
	asJSON, dryRun bool
}

// errDryRun declines a plan because of --dry-run.
var errDryRun = errors.New("dry run")

// endDryRun ends the output of a dry run, whose plan has been printed as text.
func (o lossOptions) endDryRun(out io.Writer, plan any) error {
	if o.asJSON {
		return cmdutil.PrintJSON(out, plan)
	}
	_, err := io.WriteString(out, "dry run: nothing was changed\n")
	return err
}

// confirmLoss shows a plan and returns an error unless the operator confirms it.
func confirmLoss(env cmdutil.Env, plan offline.DiscardPlan, o lossOptions) error {
	p := newPartitionReport(plan.Partition, false)
	if _, err := io.WriteString(env.Out, p.text(true)+newAcceptedLoss(plan).preview()); err != nil {
		return err
	}
	return requirePhrase(env, fmt.Sprintf("lose %s from %d", p.name(), p.Lost.From), o)
}

// requirePhrase returns an error unless --confirm, or else the operator's answer, is the phrase.
func requirePhrase(env cmdutil.Env, phrase string, o lossOptions) (err error) {
	if o.dryRun {
		return errDryRun
	}

	confirm := o.confirm
	if confirm == "" {
		if confirm, err = promptForPhrase(env, phrase); err != nil {
			return err
		}
	}
	if confirm != phrase {
		return fmt.Errorf("%w; the confirmation phrase is: %s", cmdutil.ErrNotConfirmed, phrase)
	}
	return nil
}

// checkRepairable explains why accept-loss does not apply to a partition, or returns nil.
func checkRepairable(c checkReport, topic string, partition int32) error {
	if len(c.Corruption) > 0 {
		return c.nodeWideError()
	}
	for _, p := range c.Partitions {
		switch {
		case p.Topic != topic || p.Partition != partition:
		case p.Sound:
			return fmt.Errorf("%s is not corrupt: nothing to discard", p.name())
		case p.Lost == nil:
			return fmt.Errorf("accept-loss does not apply to %s (`oncemq check-data` shows the corruption): %s", p.name(), p.Advice)
		default:
			return nil
		}
	}
	return fmt.Errorf("partition %s/%d not found in %s", topic, partition, c.Directory)
}

// promptForPhrase asks the operator to type phrase and returns the typed line.
func promptForPhrase(env cmdutil.Env, phrase string) (string, error) {
	if !env.InTerminal {
		return "", fmt.Errorf("%w; confirm with --confirm '%s'", cmdutil.ErrNotConfirmed, phrase)
	}
	if _, err := fmt.Fprintf(env.Prompt, "To continue, type %q without the quotes\n> ", phrase); err != nil {
		return "", err
	}
	line, err := bufio.NewReader(env.In).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return "", fmt.Errorf("read confirmation: %w", err)
	}
	return strings.TrimSpace(line), nil
}

// acceptedLoss is the output of accept-loss.
type acceptedLoss struct {
	Topic     string     `json:"topic"`
	Partition int32      `json:"partition"`
	Lost      lossReport `json:"lost"`
	// Groups holds the consumer groups whose committed offset is outside the kept records.
	Groups []affectedGroup `json:"groups"`
	// GroupsComplete is true if this node has the only replica of all of __consumer_offsets and can
	// read it. Otherwise the list of groups may be incomplete or outdated.
	GroupsComplete bool `json:"groups_complete"`
	// TearsTransactions is true if a committed transaction may keep only some of its records.
	TearsTransactions bool `json:"tears_transactions,omitempty"`
	// Participants holds the records of other partitions that read_committed consumers may lose,
	// because the lost records are those of a transaction coordinator.
	Participants []participantLoss `json:"participants,omitempty"`
	// ParticipantsIncomplete is true if participants may lack partitions, which are on other nodes or
	// cannot be read.
	ParticipantsIncomplete bool `json:"participants_incomplete,omitempty"`
	// Notes holds warnings for the operator, such as that deleted records may be served again.
	Notes []string `json:"notes,omitempty"`
	// DryRun is true if this is only the plan, and nothing was changed.
	DryRun bool `json:"dry_run,omitempty"`

	compacted bool
}

type affectedGroup struct {
	Group     string `json:"group"`
	Committed int64  `json:"committed"`         // the group's old offset
	NewOffset int64  `json:"new_offset"`        // the nearest kept offset
	Clamped   bool   `json:"clamped"`           // true if the new offset was committed
	Command   string `json:"command,omitempty"` // the command to run if clamped is false
}

func newAcceptedLoss(plan offline.DiscardPlan) acceptedLoss {
	p := plan.Partition
	a := acceptedLoss{Topic: p.Topic, Partition: p.Partition, Lost: newLossReport(p), Groups: []affectedGroup{}, GroupsComplete: plan.GroupsComplete}
	a.TearsTransactions = plan.Transactions && len(a.Lost.Gaps)+len(a.Lost.Ranges) > 0
	a.compacted = p.Prefix.CleanPoint > 0 && len(a.Lost.Gaps)+len(a.Lost.Ranges) > 0
	a.Participants = newParticipantLosses(plan.Participants)
	a.ParticipantsIncomplete = plan.ParticipantsIncomplete
	a.Notes = p.Warnings
	for _, g := range plan.Groups {
		affected := affectedGroup{Group: g.Name, Committed: int64(g.Committed), NewOffset: int64(g.Resume), Clamped: g.Clamped}
		if !g.Clamped {
			affected.Command = resetCommand(a.Topic, a.Partition, g.Name, affected.NewOffset)
		}
		a.Groups = append(a.Groups, affected)
	}
	return a
}

// resetCommand returns the shell command that commits an offset for a group.
func resetCommand(topic string, partition int32, group string, offset int64) string {
	return fmt.Sprintf("oncemq group reset --topic %s:%d --to %d --execute -- %s", topic, partition, offset, shellQuote(group))
}

// tornTransactions is part of every plan that gives up records of a cluster with transactions.
const tornTransactions = "transactions can be torn: a committed one may keep only some of its records and offsets\n"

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
		b.WriteString("    the partition is compacted: keys whose newest record is lost may be missing\n")
	}
	if a.TearsTransactions {
		b.WriteString("    " + tornTransactions)
	}
	b.WriteString(a.describeParticipants("    "))
	if a.Topic == metadata.OffsetsTopic && len(a.Lost.Ranges) > 0 {
		b.WriteString("    the lost records are offset commits: groups would resume at an earlier commit, or by auto.offset.reset\n" +
			"    and share groups that lose their offsets would start anew by share.auto.offset.reset\n")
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
	if a.Lost.Markers > 0 {
		_ = escape.Linef(&b, "restored: %s", humanize.Count(int64(a.Lost.Markers), "transaction marker"))
	}
	if a.Lost.OlderValues {
		b.WriteString("warning: " + olderValues + "; write their current values and tombstones again\n")
	}
	b.WriteString(a.describeParticipants(""))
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
		_ = escape.Linef(&b, "  # for each GROUP that is still %s offset %d: %s", side, offset, resetCommand(a.Topic, a.Partition, "GROUP", offset))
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
