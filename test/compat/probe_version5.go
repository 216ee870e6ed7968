package compat

// This file probes what came with cluster version 5, on a broker of its own.

var queueCommands = []clientCase{
	{line: "topic create charges --idempotency-keys"},
	{line: "group create chargers --share --topic charges --config share.fetch.max.records=10 --json"},
	{line: "group create chargers --share --topic missing"},
	{line: "produce charges -H idempotency-key=charge-1 -k customer-7", stdin: "40.00"},
}

// retryCommands and retryRequests run once the queue has a dead letter.
var retryCommands = []string{
	"group retry chargers --all --dry-run --json",
	"group retry chargers 0:0 --json",
	"group retry chargers 0:9 --json",
	"cluster check --json",
}

var retryRequests = []apiRequest{
	{route: "POST /v1/groups", body: `{"group": "mailers", "share": true, "topics": ["charges"]}`},
	{route: "GET /v1/groups/chargers/dead-letters"},
	{route: "POST /v1/groups/chargers/retry", body: `{"all": true}`},
	{route: "GET /v1/cluster/check"},
}

func (p *prober) probeVersion5(web string) {
	for _, c := range queueCommands {
		p.recordFields(c)
	}
	if p.failed("reject a record", p.rejectCharge()) {
		return
	}

	for _, line := range retryCommands {
		p.recordFields(clientCase{line: line})
	}
	for _, r := range retryRequests {
		p.recordResponse(web, r)
	}
	p.record("outbox schema", p.command(nil, "outbox", "schema"))
}

// rejectCharge makes a dead letter of the queue's record.
func (p *prober) rejectCharge() error {
	client, err := NewClient([]string{p.kafka})
	if err != nil {
		return err
	}
	defer client.Close()

	sub, err := client.Subscribe(p.ctx, DelayGroup, DelayTopic)
	if err != nil {
		return err
	}
	if _, err := client.Work(p.ctx, sub, func(int64) int8 { return Reject }); err != nil {
		return err
	}
	return client.AwaitEnd(p.ctx, DelayDeadLetters, 1)
}
