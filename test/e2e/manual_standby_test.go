//go:build integration

package e2e

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// twoSites is two brokers, and a reader of docs/standby.md who has the drill's profiles for them.
type twoSites struct {
	t             *testing.T
	dir           string
	prod, standby *brokerproc.Broker
	drill         string // the script of the drill
}

func newTwoSites(t *testing.T) twoSites {
	_, section, _ := strings.Cut(readPage(t, "docs/standby.md"), "\n## Drill\n")
	section, _, _ = strings.Cut(section, "\n## ")
	examples := shellExamples(t, section)

	s := twoSites{
		t:       t,
		dir:     t.TempDir(),
		prod:    ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"}),
		standby: ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"}),
		drill:   examples[1].script,
	}
	s.run(strings.NewReplacer("127.0.0.1:9092", s.prod.Addr(), "127.0.0.1:9192", s.standby.Addr()).Replace(examples[0].script))
	return s
}

// run returns the stdout and stderr of a script that must succeed.
func (s twoSites) run(script string) string {
	s.t.Helper()
	out, err := pageShell(s.t, s.dir, script).CombinedOutput()
	if err != nil {
		s.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// The drill ends with both payments on the standby, and its resend drops the one that was copied.
func TestManualStandbyDrill(t *testing.T) {
	t.Parallel()
	s := newTwoSites(t)
	out := s.run(s.drill)
	if strings.Count(out, "nothing new") != 1 || len(regexp.MustCompile(`(?m)^payment [12]$`).FindAllString(out, -1)) != 2 {
		t.Errorf("want one duplicate and two records in:\n%s", out)
	}
}

// The records that "Send uncopied payments" saves reach the standby whole, and each only once.
func TestManualSavesUncopiedRecords(t *testing.T) {
	t.Parallel()
	s := newTwoSites(t)
	pay := func(b *brokerproc.Broker, id string) {
		mustRun(t, b, "40.00\n", "produce", "payments", "-k", "customer-7", "-H", "idempotency-key="+id, "-H", "shop=web")
	}
	for _, b := range []*brokerproc.Broker{s.prod, s.standby} {
		mustRun(t, b, "", "topic", "create", "payments", "--idempotency-keys")
		pay(b, "copied")
		pay(b, "resent")
	}
	pay(s.prod, "uncopied")

	s.run(firstBlock(t, "docs/standby.md#go-back", "sh"))
	_, section, _ := strings.Cut(readPage(t, "docs/standby.md"), "\n### Send uncopied payments\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, command := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(section, -1) {
		s.run(strings.ReplaceAll(command[1], "-o 1500", "-o 1"))
	}

	read := func(b *brokerproc.Broker) []string {
		return slices.Collect(strings.Lines(mustRun(t, b, "", "consume", "payments", "-e", "-f", `%k %s %h\n`)))
	}
	if got, want := read(s.standby), read(s.prod); !slices.Equal(got, want) {
		t.Errorf("the standby has %q, want %q", got, want)
	}
}
