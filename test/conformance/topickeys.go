package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

// payingClients are the clients whose programs have the pay command.
var payingClients = []string{"franz-go", "java", "confluent-kafka"}

// paymentRun is one client's run of paymentSteps, on three nodes of its own.
type paymentRun struct {
	commandLine
	dir     string
	cluster *brokerproc.Cluster
	client  *program
	others  []*program // of the other clients

	mu           sync.Mutex
	acknowledged map[string][]history.Copy // by topic
}

// runTopicKeys takes each of payingClients that has a command through the steps.
func runTopicKeys(ctx context.Context, binary, dir string, commands map[string][]string, steps []paymentStep, out io.Writer) error {
	for _, name := range payingClients {
		if commands[name] == nil {
			continue
		}
		r := &paymentRun{dir: filepath.Join(dir, "payments-"+name), acknowledged: make(map[string][]history.Copy)}
		if err := r.run(ctx, binary, name, commands, steps, out); err != nil {
			return fmt.Errorf("%s, keys in topic scope: %w", name, err)
		}
	}
	return nil
}

func (r *paymentRun) run(ctx context.Context, binary, client string, commands map[string][]string, steps []paymentStep, out io.Writer) (err error) {
	r.cluster, err = brokerproc.StartCluster(brokerproc.ClusterConfig{Binary: binary, Dir: r.dir, Nodes: 3, Set: []string{"disk.reserve.bytes=1048576"}})
	if err != nil {
		return err
	}
	if _, err := awaitCluster(ctx, "OnceMQ", r.cluster); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.cluster.Close()) }()
	brokers := strings.Join(r.cluster.Addrs(), ",")
	r.commandLine = commandLine{binary, []string{"-b", brokers}}
	for _, name := range payingClients {
		if commands[name] == nil {
			continue
		}
		p, err := startProgram(ctx, commands[name], brokers)
		if err != nil {
			return err
		}
		defer p.stop()
		if name == client {
			r.client = p
		} else {
			r.others = append(r.others, p)
		}
	}
	for _, step := range steps {
		if err := step.take(r, ctx); err != nil {
			return fmt.Errorf("%s: %w\n%s", step.name, err, &r.client.stderr)
		}
		fmt.Fprintf(out, "%s, keys in topic scope: %s: ok\n", client, step.name)
	}
	return nil
}

// commandLine runs oncemq with the flags that select a cluster and a user.
type commandLine struct {
	binary string
	flags  []string
}

// oncemq runs the command whose words are in line, and returns its stdout.
func (c commandLine) oncemq(ctx context.Context, line string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, c.binary, append(strings.Fields(line), c.flags...)...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("oncemq %s: %w: %s", line, err, &stderr)
	}
	return string(out), err
}

// jsonLines runs a command with --json, and decodes each line of its output.
func jsonLines[T any](ctx context.Context, c commandLine, line string) (values []T, err error) {
	out, err := c.oncemq(ctx, line+" --json")
	for line := range strings.Lines(out) {
		var v T
		err = errors.Join(err, json.Unmarshal([]byte(line), &v))
		values = append(values, v)
	}
	return values, err
}

// payments are the records of one pay command. A history.Value has the invoice as its Number and
// the amount as its Producer.
type payments struct {
	topic       string
	values      []history.Value
	header      string
	partition   int32 // -1 for the client's default partitioner
	noRecordKey bool
}

// paymentFormat makes a record's value from the invoice and the amount.
const paymentFormat = "invoice-%d=%d"

// invoices returns n payments, whose numbers start at first.
func invoices(topic string, first, n int64) payments {
	p := payments{topic: topic, header: "idempotency-key", partition: -1}
	for i := range n {
		p.values = append(p.values, history.Value{Number: first + i, Producer: 10})
	}
	return p
}

func (p payments) to(partition int32) payments {
	p.partition = partition
	return p
}

// send has a new producer of a client send the payments, and returns its acknowledgments.
func (p payments) send(client *program, dir string) (acknowledged []history.Copy, err error) {
	var text []byte
	for _, v := range p.values {
		recordKey := fmt.Sprint("account-", v.Number)
		if p.noRecordKey {
			recordKey = ""
		}
		text = fmt.Appendf(text, "%s:"+paymentFormat+"\n", recordKey, v.Number, v.Producer)
	}
	file := filepath.Join(dir, fmt.Sprint("payments-", client.cmd.Process.Pid))
	if err := os.WriteFile(file, text, 0o644); err != nil {
		return nil, fmt.Errorf("write the records: %w", err)
	}
	lines, err := client.call(commandTimeout, "pay", p.topic, p.partition, p.header, file)
	if err != nil || len(lines) != len(p.values) {
		return nil, errors.Join(err, fmt.Errorf("%d of %d payments were acknowledged", len(lines), len(p.values)))
	}
	for i, line := range lines {
		c := history.Copy{Value: p.values[i]}
		if _, err := fmt.Sscan(line, &c.Partition, &c.Offset); err != nil {
			return nil, fmt.Errorf("acknowledgment %q: %w", line, err)
		}
		acknowledged = append(acknowledged, c)
	}
	return acknowledged, nil
}

// pay sends one list of payments after the other, and keeps the acknowledgments.
func (r *paymentRun) pay(client *program, lists ...payments) error {
	for _, p := range lists {
		acknowledged, err := p.send(client, r.dir)
		if err != nil {
			return err
		}
		r.mu.Lock()
		r.acknowledged[p.topic] = append(r.acknowledged[p.topic], acknowledged...)
		r.mu.Unlock()
	}
	return nil
}

// printedRecord is a line of `consume` or `key get`.
type printedRecord struct {
	Partition int32
	Offset    batch.Offset
	Payload   string
}

// parsePayment returns the zero Value, which is never sent, if the payload is corrupt.
func parsePayment(payload string) (v history.Value) {
	if _, err := fmt.Sscanf(payload, paymentFormat, &v.Number, &v.Producer); err != nil {
		return history.Value{}
	}
	return v
}

// describe waits until `topic describe` has the keys of every partition, and returns those.
func (r *paymentRun) describe(ctx context.Context, topic string) (partitions []adminclient.Partition, err error) {
	err = eventually(func() error {
		topics, err := jsonLines[adminclient.Topic](ctx, r.commandLine, "topic describe "+topic)
		if err != nil {
			return err
		}
		if partitions = topics[0].Partitions; slices.ContainsFunc(partitions, func(p adminclient.Partition) bool { return p.Keys == nil }) {
			return fmt.Errorf("a partition of %s has no leader", topic)
		}
		return nil
	})
	return partitions, err
}

// check compares a topic with all acknowledgments so far. The invoices from first on must have the
// given number of records, and a copy that was sent to another partition than its original.
func (r *paymentRun) check(ctx context.Context, topic string, first int64, records int) error {
	content, err := r.read(ctx, topic)
	if err != nil {
		return err
	}
	if result := content.Check(r.acknowledged[topic]); !result.OK() {
		return errors.New(result.String())
	}
	copies := content.Copies()
	maps.DeleteFunc(copies, func(invoice int64, _ []history.Copy) bool { return invoice < first })
	if len(copies) != records {
		return fmt.Errorf("got %d records, want %d", len(copies), records)
	}
	if !slices.ContainsFunc(r.acknowledged[topic], func(a history.Copy) bool {
		return a.Value.Number >= first && a.Partition != copies[a.Value.Number][0].Partition
	}) {
		return errors.New("inconclusive: every copy went to the partition of its original")
	}
	return nil
}

func (r *paymentRun) read(ctx context.Context, topic string) (content history.TopicContent, err error) {
	partitions, err := r.describe(ctx, topic)
	if err != nil {
		return content, err
	}
	for _, p := range partitions {
		content.Logs = append(content.Logs, history.Read{End: batch.Offset(*p.End)})
	}
	records, err := jsonLines[printedRecord](ctx, r.commandLine, "consume -e "+topic)
	if err != nil {
		return content, err
	}
	for _, record := range records {
		log := &content.Logs[record.Partition]
		log.Records = append(log.Records, history.Record{Offset: record.Offset, Value: parsePayment(record.Payload)})
	}
	letters, err := jsonLines[struct{ Value string }](ctx, r.commandLine, "key conflicts "+topic)
	for _, letter := range letters {
		content.Conflicts = append(content.Conflicts, parsePayment(letter.Value))
	}
	return content, err
}
