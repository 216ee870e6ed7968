package compat

import (
	"encoding/json"
	"net/http"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

// This file probes what came with cluster version 3. That needs further topics, so it has a broker of
// its own, and the recorded facts of the other one do not change.

// keysOfRelease5 give a topic the settings that --idempotency-keys gives it at cluster version 5.
const keysOfRelease5 = "--config dedup.conflict=dead-letter --config dedup.header.match=ignore-case " +
	"--config dedup.missing=store --config dedup.scope=topic"

// keyCommands run in order, before keyRequests.
var keyCommands = []clientCase{
	{line: "topic create invoices --idempotency-keys --json"},
	{line: "topic alter invoices " + keysOfRelease5},
	{line: "produce invoices -H idempotency-key=invoice-1 -v --json", stdin: `{"payload": "40.00"}`},
	{line: "produce invoices -v --json -H idempotency-key=invoice-1", stdin: `{"payload": "40.00"}`},
	{line: "key get invoices invoice-1 --json"},
	{line: "key get invoices unknown --json"},
}

// apiRequest is a request to the HTTP API. A name tells it from others with the same route.
type apiRequest struct{ route, name, body string }

var keyRequests = []apiRequest{
	{"POST /v1/topics/invoices/records", "", `{"value": "1.00"}`},
	{"POST /v1/topics/invoices/records/batch", "", `{"records": [
		{"idempotency_key": "invoice-2", "value": "2.00"},
		{"idempotency_key": "invoice-1", "value": "40.00"},
		{"idempotency_key": "invoice-1", "value": "99.00"}]}`},
	{"POST /v1/topics/invoices/records/batch", " (malformed)", `{"records": [`},
	{route: "GET /v1/topics/invoices"},
	{route: "GET /v1/topics/invoices/conflicts"},
	{route: "GET /v1/topics/invoices/idempotency-keys?key=invoice-1"},
	{route: "GET /v1/topics/invoices/search?text=40.00"},
	{route: "GET /v1/topics/invoices/search/download?text=40.00"},
}

// transactionRequests and transactionCommands run while TransactionalID has an open transaction.
var transactionRequests = []string{
	"/v1/transactions", "/v1/transactions/" + TransactionalID, "/v1/session",
	"/v1/acl-mode", "/v1/acls", "/v1/denials", "/v1/listeners", "/v1/openapi.yaml", "/v1/quotas", "/v1/settings", "/v1/users",
}

var transactionCommands = []string{
	"key conflicts invoices --json",
	"topic describe invoices --json",
	"acl denials --json",
	"producers " + TransactionalTopic + " --json",
	"transaction list --json",
	"transaction describe " + TransactionalID + " --json",
	"transaction abort " + TransactionalID + " --yes --json",
	"transaction disable",
}

func (p *prober) probeFeatures(web string) {
	for _, c := range keyCommands {
		p.recordFields(c)
	}
	for _, r := range keyRequests {
		p.recordResponse(web, r)
	}
	p.probeGroupRoutes(web)

	p.recordFields(clientCase{line: "transaction enable"})
	p.recordFields(clientCase{line: "topic create " + TransactionalTopic})
	p.failed("probe the transaction APIs", withNode(p.kafka, p.probeAPIVersions))
	p.failed("begin a transaction", p.beginTransaction())
	for _, path := range transactionRequests {
		p.recordResponse(web, apiRequest{route: "GET " + path})
	}

	_, _, page := p.get(web, "/metrics")
	p.addMetricNames(page)
	for _, line := range transactionCommands {
		p.recordFields(clientCase{line: line})
	}
}

// recordFields adds the exit code and the JSON fields of a client command.
func (p *prober) recordFields(c clientCase) {
	cmd := p.clientCommand(c.line)
	cmd.Stdin = strings.NewReader(c.stdin)
	out, code := p.run(cmd)

	p.add("run %s: exit %d", c.line, code)
	p.addFields("run "+c.line, out)
}

// recordResponse adds the status, media type and JSON fields of a response, and returns its body.
func (p *prober) recordResponse(web string, r apiRequest) string {
	method, path, _ := strings.Cut(r.route, " ")
	status, mediaType, body := p.send(web, method, path, r.body)

	p.add("route %s%s: %d %s", r.route, r.name, status, mediaType)
	p.addFields("route "+r.route+r.name, body)
	return body
}

// probeGroupRoutes reads as a consumer group, commits, and deletes the group.
func (p *prober) probeGroupRoutes(web string) {
	var page struct {
		Commit json.RawMessage `json:"commit"`
	}
	body := p.recordResponse(web, apiRequest{route: "GET /v1/groups/scripts/records?topic=invoices"})
	p.failed("read as a consumer group", json.Unmarshal([]byte(body), &page))

	p.recordResponse(web, apiRequest{route: http.MethodPost + " /v1/groups/scripts/offsets", body: string(page.Commit)})
	p.recordResponse(web, apiRequest{route: http.MethodDelete + " /v1/groups/scripts"})
}

// beginTransaction writes a record, and leaves its transaction open.
func (p *prober) beginTransaction() error {
	cl, err := kgo.NewClient(kgo.SeedBrokers(p.kafka), kgo.TransactionalID(TransactionalID))
	if err != nil {
		return err
	}
	defer cl.Close()

	if err := cl.BeginTransaction(); err != nil {
		return err
	}
	return cl.ProduceSync(p.ctx, &kgo.Record{Topic: TransactionalTopic, Value: []byte("open")}).FirstErr()
}
