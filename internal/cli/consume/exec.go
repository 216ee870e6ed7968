package consume

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cli/recordfmt"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// execDrainMax replaces drainMax with --exec, since a program may be in the middle of a payment.
const execDrainMax = 10 * time.Second

const execHelp = `Running a command for each record
  --exec COMMAND runs /bin/sh -c COMMAND for one record at a time. Use it in place of a pipe to a program
  that processes records, which would lose those that it has read when it crashes. It needs a group:
  - With --group, records run in offset order, and each is committed once COMMAND has exited with 0.
    After any other result, or at a record that cannot be decoded, the command stops with exit code 1,
    and the group resumes at that record. A rebalance waits up to 5 minutes for a running COMMAND.
  - With --share-group, a record is accepted if COMMAND exits with 0, and released for another attempt
    otherwise. Its lock is renewed meanwhile. The exit codes 126 and 127, with which a shell says that it
    cannot start a program, also end the worker with exit code 1. With -c or -e, the exit code is 1 if a
    record's last run has failed.

  COMMAND gets the value on stdin, without a newline, or else the output of -f, -K, -D or --json. Its
  environment has ONCEMQ_IDEMPOTENCY_KEY, ONCEMQ_TOPIC, ONCEMQ_PARTITION, ONCEMQ_OFFSET and, in a share
  group, ONCEMQ_DELIVERY_COUNT. A record can run again, so pass the key on to your provider.
  - A pipeline such as "curl ... | jq" has only the exit code of its last program. Put it in a script
    with "set -o pipefail", or a failure before that counts as a success.
  - The key is unset if the record has none. One with a NUL byte or more than 32 KiB is replaced by
    "sha256:" and its hash in hex. A retried record has the key that it had in its first topic.
  - -c counts the runs of COMMAND.
  - After a signal, COMMAND has 10 s to finish. Then, or at a second signal, it is terminated.

`

// execFlag adds --exec. The returned function validates it once the group is known, which a properties
// file may name.
func execFlag(cmd *cobra.Command, o *options) (check func() error) {
	cmd.Flags().StringVar(&o.exec, "exec", "", "in a group, run the shell `COMMAND` for each record, and commit or accept the record if that exits with 0")
	return func() error {
		switch {
		case cmd.Flags().Changed("exec") && strings.TrimSpace(o.exec) == "":
			return errors.New("--exec: a command is required")
		case o.exec != "" && o.Group == "" && o.shareGroup == "":
			return errors.New("--exec needs --group or --share-group")
		}
		return nil
	}
}

// workContext returns the context for the records in hand. It outlasts stop by the time that they may
// still take, which a second signal cuts short for a program.
func (o options) workContext(stop context.Context) (context.Context, context.CancelFunc) {
	working, cancel := context.WithCancel(context.WithoutCancel(stop))

	// secondSignal can end before stop does, and the caller needs stop to explain why its work has ended.
	release := context.AfterFunc(stop, func() {
		if o.exec == "" {
			time.AfterFunc(drainMax, cancel)
			return
		}
		time.AfterFunc(execDrainMax, cancel)
		context.AfterFunc(o.secondSignal, cancel)
	})
	return working, func() {
		release()
		cancel()
	}
}

// executor passes records to the program of --exec, in a group of either kind.
type executor struct {
	program  program
	selector *selector
	keys     keyFinder
	format   *recordfmt.Format
	text     []byte // reused buffer for one formatted record
}

// newExecutor returns nil without --exec. It comes before the group is joined, so that a mistake causes
// no rebalance and uses up no attempt.
func newExecutor(ctx context.Context, env cmdutil.Env, o options, s *selector, client kmsg.Requestor) (*executor, error) {
	if o.exec == "" {
		return nil, nil
	}

	p := program{command: o.exec, stdout: env.Out, stderr: env.Err}
	if err := p.check(ctx); err != nil {
		return nil, err
	}
	sources, err := readKeySources(ctx, client, o.topics)
	if err != nil {
		return nil, err
	}
	return &executor{program: p, selector: s, keys: keyFinder{client: client, sources: sources}, format: o.format}, nil
}

// run runs the program for a record, unless a filter rejects that. count is 0 outside a share group. Any
// error but a programFailure means that the program has not seen the record.
func (e *executor) run(ctx context.Context, r *kgo.Record, count share.DeliveryCount) (matches bool, _ error) {
	found, err := e.selector.tryPatiently(ctx, r)
	if err != nil {
		return false, cmdutil.WithSchemaAdvice(err)
	}
	if !found.matches {
		return false, nil
	}

	key, err := e.keys.of(ctx, r)
	if err != nil {
		return true, err
	}
	deliveries := ""
	if count > 0 {
		deliveries = strconv.Itoa(int(count))
	}

	e.text = e.format.AppendDelivered(e.text[:0], r, count, found.key, found.value)
	return true, e.program.run(ctx, e.text, map[string]string{
		"ONCEMQ_IDEMPOTENCY_KEY": keyForEnvironment(key),
		"ONCEMQ_TOPIC":           r.Topic,
		"ONCEMQ_PARTITION":       strconv.Itoa(int(r.Partition)),
		"ONCEMQ_OFFSET":          strconv.FormatInt(r.Offset, 10),
		"ONCEMQ_DELIVERY_COUNT":  deliveries,
	})
}
