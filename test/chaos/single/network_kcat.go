package main

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/test/internal/kcat"
)

// maxKcatLines limits the lines of kcat's log that are kept for an error message.
const maxKcatLines = 10

func kcatOptions(broker, topic, clientID string) kcat.Options {
	return kcat.Options{
		Brokers: broker, Topic: topic, ClientID: clientID,
		RequestTimeout: requestTimeout, Backoff: backoff, BatchRecords: batchRecords, BatchBytes: batchBytes,
	}
}

// kcatReports parses kcat's delivery reports. They give partition and offset but not the record, so
// it relies on a partition's reports being in record order.
type kcatReports struct {
	p      *clientProducer
	seen   [partitions]int64
	stderr []string // the last lines that are not reports
}

func (k *kcatReports) read(line string) error {
	switch {
	case strings.HasPrefix(line, "% Delivery failed"):
		k.p.failed(-1, line)
		return nil
	case !strings.HasPrefix(line, "% Message delivered"):
		if k.stderr = append(k.stderr, line); len(k.stderr) > maxKcatLines {
			k.stderr = slices.Delete(k.stderr, 0, 1)
		}
		return nil
	}
	partition, offset, err := kcat.ParseDelivery(line)
	if err != nil {
		return err
	}
	if partition < 0 || partition >= partitions {
		return fmt.Errorf("%q: no such partition", line)
	}
	number, err := k.p.sentTo(partition, k.seen[partition])
	if err != nil {
		return fmt.Errorf("%q: %w", line, err)
	}
	k.seen[partition]++
	k.p.stored(number, offset)
	return nil
}

// runKcat runs kcat, which picks the partition by the record's key.
func runKcat(ctx context.Context, n *networkFault, p *clientProducer) error {
	cmd := exec.CommandContext(ctx, n.kcat, kcat.Args(kcatOptions(n.proxy.Addr(), networkTopic, p.String()))...)
	output, err := cmd.StderrPipe()
	if err != nil {
		return fmt.Errorf("open pipe: %w", err)
	}
	keys := kcat.Keys(partitions)
	reports := kcatReports{p: p}
	err = runChild(cmd, p, output, reports.read,
		func(r record) []byte { return fmt.Appendf(nil, "%s\t%s\n", keys[r.partition], r.line) })
	if err != nil {
		return fmt.Errorf("%w: %s", err, strings.Join(reports.stderr, "\n"))
	}
	return nil
}
