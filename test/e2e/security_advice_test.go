//go:build soak

package e2e

import (
	"strings"
	"testing"
)

// The ACL that a denied command names is enough to run it.
func TestAdviceOnDenialsGrantsAccess(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	w.expect(0, "oncemq user create app --generate --save-profile app")
	for _, line := range []string{
		"topic create t", "topic describe t", "topic alter t -p 2 --config retention.ms=9999999", "producers t", "consume t -e", "topic trim t --before end",
		"group reset g --topic t --to 0 --execute", "group describe g", "group delete g", "topic delete t",
		"verify --duration 1ms -p 1", "bench e2e --rate 1000 --records 2 -p 1",
		"cluster status", "node list", "node drain 1 --cancel", "user list", "user create u < app.pw", "acl list", "acl mode", "acl allow u --operation describe --cluster",
		"quota set --user u producer_byte_rate=1", "quota list", "quota delete --user u",
	} {
		w.followAdvice("oncemq " + line)
		w.expect(0, "oncemq acl delete app --yes --if-exists")
	}
}

func TestSecurityHelpExamples(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	w.save("new.pw", plantedPassword)
	for _, command := range []string{"user create", "user list", "user password", "acl allow", "acl deny", "acl list", "acl mode", "acl delete", "user delete"} {
		_, examples, _ := strings.Cut(w.expect(0, "oncemq help "+command, "\nExamples:\n"), "\nExamples:\n")
		examples, _, _ = strings.Cut(examples, "\n\n")
		for line := range strings.Lines(examples) {
			w.expect(0, line)
		}
	}
}
