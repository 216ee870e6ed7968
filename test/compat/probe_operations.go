package compat

import (
	"fmt"
	"strings"
)

// operations are runs of the commands that came with cluster version 2. They change no topic, so that
// the recorded facts of the offline commands do not change.
var operations = []string{
	"cluster status --json",
	"cluster rebalance --json",
	"cluster finalize --yes --json",
	"node list --json",
	"user create app --password-file password --json",
	"user list --json",
	"acl mode audit --json",
	"acl allow User:app --produce --topic payments --json",
	"acl list --json",
	"acl mode off --json",
	"quota set --user app producer_byte_rate=10MiB --json",
	"quota list --json",
	"user delete app -y --json",
	"backup backup --json",
}

var apiRoutes = []string{
	"/v1/session", "/v1/cluster", "/v1/stats", "/v1/topics", "/v1/topics/payments", "/v1/topics/payments/configs",
	"/v1/topics/payments/producers", "/v1/topics/payments/records", "/v1/topics/payments/partitions/0/records/0/value",
	"/v1/topics/missing", "/v1/groups", "/v1/groups/billing",
}

// probeOperations adds the exit codes, status codes and JSON fields of operations and apiRoutes.
func (p *prober) probeOperations(web string) {
	run := func(line string, more ...string) {
		out, code := p.run(p.command(nil, append(strings.Fields(line), more...)...))
		p.add("run %s: exit %d", line, code)
		p.addFields("run "+line, out)
	}
	p.writeFile("password", "correct horse battery staple")
	for _, line := range operations {
		run(line, "--bootstrap", p.kafka)
	}
	run("restore backup --dry-run --json")
	run("restore backup --data restored --json")
	run("restore backup --data data")
	for _, path := range apiRoutes {
		status, mediaType, body := p.get(web, path)
		p.add("route GET %s: %d %s", path, status, mediaType)
		p.addFields("route GET "+path, body)
	}
}

// addFields adds the path and the type of each field in JSON text. Unlike addJSON it leaves out the
// values, most of which depend on the run, and the fields that are null.
func (p *prober) addFields(subject, text string) {
	var walk func(path string, value any)
	walk = func(path string, value any) {
		switch value := value.(type) {
		case map[string]any:
			for key, field := range value {
				walk(path+"."+key, field)
			}
		case []any:
			p.add("%s: json %s is array", subject, path)
			for _, element := range value {
				walk(path+"[]", element)
			}
		case nil:
		default:
			p.add("%s: json %s is %s", subject, path, strings.Replace(fmt.Sprintf("%T", value), "json.Number", "number", 1))
		}
	}
	for _, object := range jsonLines(text) {
		walk("", object)
	}
}
