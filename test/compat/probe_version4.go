package compat

import (
	"bufio"
	"io"
	"slices"
	"strings"
	"syscall"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// This file probes what came with cluster version 4, on brokers of its own.

var conflictCommands = []clientCase{
	{line: "topic create charges --idempotency-keys"},
	{line: "topic alter charges " + keysOfRelease5},
	{line: "produce charges --json -v", stdin: `{"payload": "40.00", "idempotency_key": "charge-1"}`},
	{line: "produce charges -v --json", stdin: `{"payload": "99.00", "idempotency_key": "charge-1"}`},
	{line: "produce charges --from-line 9", stdin: "40.00"},
	{line: "key get charges charge-1 --json"},
	{line: "key resend charges 0 --json"},
	{line: "key resend charges 9 --json"},
	{line: "cluster cancel-moves --json"},
}

var conflictRequests = []apiRequest{
	{route: "GET /v1/topics/charges/conflicts/0"},
	{route: "GET /v1/topics/charges/conflicts/9"},
	{route: "POST /v1/topics/charges/conflicts/0/resend", body: `{"idempotency_key": "charge-2"}`},
}

var shareCommands = []clientCase{
	{line: "topic create jobs"},
	{line: "topic create dlq.jobs --config errors.deadletterqueue.group.enable=true"},
	{line: "produce jobs", stdin: "a\nb\nc\n"},
	{line: "group alter workers --config errors.deadletterqueue.topic.name=dlq.jobs --json"},
	{line: "group alter workers --config no.such.setting=1"},
	{line: "group config workers --json"},
	{line: "group reset workers --share --topic jobs --to beginning --execute --json"},
	{line: "consume jobs --share-group workers -e --json"},
	{line: "group describe workers --json"},
	{line: "group list --json"},
}

var shareRequests = []apiRequest{
	{route: "GET /v1/groups/workers"},
	{route: "POST /v1/groups/helpers/reset", body: `{"topic": "jobs", "to": "start", "share": true, "execute": true}`},
}

// mirrorCommands run on the destination once it has a checkpoint.
var mirrorCommands = []string{
	"mirror status --json",
	"topic describe jobs --json",
	"mirror promote --force --yes --json",
	"mirror status",
}

func (p *prober) probeVersion4(web string) {
	for _, c := range slices.Concat(conflictCommands, shareCommands) {
		p.recordFields(c)
	}
	for _, r := range slices.Concat(conflictRequests, shareRequests) {
		p.recordResponse(web, r)
	}
	_, _, page := p.get(web, "/metrics")
	p.addMetricNames(page)

	source := p.kafka
	findings, code := p.run(p.command(nil, "mirror", "check", "--from", source, "--json"))
	p.add("run mirror check --json: exit %d", code)
	p.addFields("run mirror check --json", findings)

	p.withBroker("standby", func(web string) {
		p.probeCopier(source)
		p.recordResponse(web, apiRequest{route: "GET /v1/topics/jobs"})
		for _, line := range mirrorCommands {
			p.recordFields(clientCase{line: line})
		}
	})
}

// probeCopier runs the copier until its first checkpoint.
func (p *prober) probeCopier(source string) {
	const name = "run mirror run --json"
	metrics, err := brokerproc.FreeAddr()
	if p.failed(name, err) {
		return
	}
	cmd := p.clientCommand("mirror run --topics jobs|dlq.jobs --json --from " + source + " --metrics-listen " + metrics)
	stdout, err := cmd.StdoutPipe()
	if p.failed(name, err) || p.failed(name, cmd.Start()) {
		return
	}

	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		if strings.Contains(lines.Text(), `"checkpoint":"`) {
			p.addFields(name, lines.Text())
			break
		}
	}
	_, _, page := p.get(metrics, "/metrics")
	p.addMetricNames(page)

	_ = cmd.Process.Signal(syscall.SIGTERM)
	_, _ = io.Copy(io.Discard, stdout)
	_ = cmd.Wait()
	p.add("%s (SIGTERM): exit %d", name, cmd.ProcessState.ExitCode())
}
