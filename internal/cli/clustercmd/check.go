package clustercmd

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/checklist"
	"github.com/oncemq/oncemq/internal/checklist/collect"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// checkOptions is the command line of `cluster check`.
type checkOptions struct {
	selection collect.Selection
	skip      []string
	limit     int // of the findings that are listed under one risk
	json      bool
}

const checkHelp = `Test a running cluster against the checklist in docs/production.md. Each finding comes with its risk
and its fix. The command changes nothing.

  payment-keys      A topic in --payment-topics does not take idempotency keys from a header.
  key-settings      A topic's keys hold in only one of its partitions, or it discards conflicts.
  missing-keys      A topic with keys accepts records without one.
  key-window        A topic remembers its keys for less than dedup.window.ms.
  idempotence       A producer without idempotence writes to a topic without keys. This is a sample:
                    the newest batch of up to four partitions, if its timestamp is under 24 hours old.
  sequence-reuse    producer.sequence.reuse is not reject.
  retention         A payment topic, a topic with keys or a topic of a queue deletes old records.
  replicas          The cluster has fewer than three nodes, or a topic fewer than three replicas.
  min-insync        min.insync.replicas needs every replica.
  dead-letters      A share group gives up on records, and does not keep them.
  mirrors           A mirror in this cluster is behind or differs, as in "oncemq mirror status".
  security          ACLs are not enforced, or clients without a login may use the payment topics.
  cluster-version   An upgrade is not finalized.
  earlier-defaults  A topic or share group keeps defaults from before cluster version 6.

The brokers cannot tell which topics keep payments, so name those in --payment-topics. To accept a
risk, use --skip or --exclude-topics. A share group is left out if it reads no selected topic. NAMES is
a list of regular expressions, separated by commas, that must match whole names.

The exit code is 0 if every check has passed or was skipped. It is 1 if there is a finding, or if
something could not be checked, for example because a node is down. The command needs Describe and
DescribeConfigs on the cluster, the topics and the groups, and Read on the topics without keys.

` + cmdutil.ClientHelp

func checkCommand() *cobra.Command {
	var o checkOptions
	var topics, excluded, payments string
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Find the settings and clients that put payments at risk",
		Long:  checkHelp,
		Example: `  oncemq cluster check --payment-topics payments,refunds
  # logs may be lost, and the network is trusted
  oncemq cluster check --payment-topics payments --exclude-topics 'logs-.*' --skip security
  # list the commands of all findings
  oncemq cluster check --json | jq -r '.findings[].command // empty'
  # a user that can make every check but idempotence
  oncemq acl allow User:monitor --operation describe,describe_configs --cluster --topic '*' --group '*'`,
		Args: cmdutil.NoArguments,
	}
	client := cmdutil.ClientFlags(cmd)
	cmdutil.PatternFlag(cmd, &payments, "payment-topics", "require idempotency keys in the topics that match `NAMES`")
	cmdutil.PatternFlag(cmd, &topics, "topics", "check only the payment topics and those that match `NAMES` (default: all)")
	cmdutil.PatternFlag(cmd, &excluded, "exclude-topics", "leave out the topics that match `NAMES`")
	cmd.Flags().StringSliceVar(&o.skip, "skip", nil, "leave out the `CHECKS`, separated by commas")
	cmdutil.CompleteWord(cmd, "skip", checklist.Names()...)
	cmd.Flags().IntVar(&o.limit, "limit", 10, "list at most `N` findings under each risk; --json has all")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)

	cmd.RunE = func(*cobra.Command, []string) (err error) {
		if o.limit < 1 {
			return fmt.Errorf("--limit: invalid value %d: must be at least 1", o.limit)
		}
		if err := checklist.CheckNames(o.skip); err != nil {
			return fmt.Errorf("--skip: %w", err)
		}
		if o.selection, err = collect.NewSelection(topics, excluded, payments); err != nil {
			return err
		}
		return client.Run(o.run)
	}
	return cmd
}

func (o checkOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	snapshot := collect.Snapshot(ctx, c.Client, env.Now, o.selection, o.skip)
	if ctx.Err() != nil {
		return cmdutil.ErrInterrupted
	}

	results := checklist.Judge(snapshot, checklist.Options{Skip: o.skip, Flags: c.Brokers.Flags})
	if o.json {
		return cmp.Or(cmdutil.PrintJSON(env.Out, results...), checkError(results))
	}
	return cmp.Or(o.print(env.Out, results), checkError(results))
}

// checkError returns nil if every check has passed or was skipped.
func checkError(results []checklist.Result) error {
	var findings, incomplete int64
	for _, r := range results {
		findings += int64(len(r.Findings))
		if len(r.NotChecked) > 0 {
			incomplete++
		}
	}

	var parts []string
	if findings > 0 {
		parts = append(parts, humanize.Count(findings, "finding"))
	}
	if incomplete > 0 {
		parts = append(parts, humanize.Count(incomplete, "check")+" could not be completed")
	}
	if len(parts) == 0 {
		return nil
	}
	return errors.New(strings.Join(parts, ", and ") + "; see docs/production.md")
}

// print ends with the table, so that it stays on the screen after many findings.
func (o checkOptions) print(w io.Writer, results []checklist.Result) error {
	out := bufio.NewWriter(w) // keeps the first error for Flush
	for _, r := range results {
		o.printFindings(out, r)
	}
	printNotChecked(out, results)

	skippedTopics := 0
	table := cmdutil.NewTable("CHECK", "RESULT", "SCOPE")
	for _, r := range results {
		table.Add(r.Check, describeResult(r), r.Scope)
		skippedTopics = max(skippedTopics, r.SkippedTopics)
	}
	_ = table.Print(out)

	if skippedTopics > 0 {
		_ = escape.Linef(out, "Skipped %s because of --topics or --exclude-topics.", humanize.Count(int64(skippedTopics), "topic"))
	}
	return out.Flush()
}

// printFindings prints each risk and fix once, followed by the subjects that share them.
func (o checkOptions) printFindings(out *bufio.Writer, r checklist.Result) {
	for rest := r.Findings; len(rest) > 0; {
		first := rest[0]
		_ = escape.Linef(out, "%s: %s", r.Check, first.Risk)
		_ = escape.Linef(out, "  Fix: %s", first.Fix)

		var others []checklist.Finding
		alike := 0
		for _, f := range rest {
			if f.Risk != first.Risk || f.Fix != first.Fix {
				others = append(others, f)
				continue
			}
			alike++
			if alike > o.limit {
				continue
			}
			_ = escape.Linef(out, "  %s: %s", f.Subject(), f.Problem)
			if f.Command != "" {
				// The double quotes of escape.Name would let a shell expand what a name contains.
				_ = escape.Linef(out, "    %s", f.Command)
			}
		}

		if alike > o.limit {
			_ = escape.Linef(out, "  and %s more; --limit N lists up to N", humanize.Int(int64(alike-o.limit)))
		}
		_ = out.WriteByte('\n')
		rest = others
	}
}

// printNotChecked prints each reason once, with the checks that it has kept from completing.
func printNotChecked(out *bufio.Writer, results []checklist.Result) {
	var reasons []string
	checks := make(map[string][]string)
	for _, r := range results {
		for _, reason := range r.NotChecked {
			if !slices.Contains(reasons, reason) {
				reasons = append(reasons, reason)
			}
			checks[reason] = append(checks[reason], r.Check)
		}
	}

	for _, reason := range reasons {
		_ = escape.Linef(out, "Not checked: %s", reason)
		_ = escape.Linef(out, "  Affects: %s", strings.Join(checks[reason], ", "))
		_ = out.WriteByte('\n')
	}
}

func describeResult(r checklist.Result) string {
	findings := humanize.Count(int64(len(r.Findings)), "finding")
	switch {
	case r.Status == checklist.NotChecked:
		return "not checked"
	case r.Status != checklist.Failed:
		return r.Status
	case len(r.NotChecked) > 0:
		return findings + ", rest not checked"
	}
	return findings
}
