//go:build integration

package command

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/pgtest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// mixedCommandLines have other words besides the denied resource: resources with the name "allowed",
// partitions, and further arguments.
var mixedCommandLines = []string{
	"topic create allowed-copy --like t",
	"topic describe allowed t",
	"topic alter t --config retention.ms=-1",
	"topic trim spare --before 1 --yes",
	"group reset g --topic t:0 --to beginning --execute",
	"key get conflicting allowed",
	"consume allowed t -e",
	"consume allowed t -e --group allowed",
	"consume allowed -e --group g",
	"group reset allowed-workers --share --topic allowed --topic t --to beginning --execute",
	"consume allowed t -e --share-group allowed-workers",
	"group describe allowed g",
	"group alter allowed-letters --config errors.deadletterqueue.topic.name=t",
	"group reset allowed --topic allowed:0 --topic t:0 --to beginning --execute",
	"group delete allowed --topic allowed:0 --topic t:0 --yes",
	"group delete allowed-workers --topic allowed --topic t --yes",
	"group delete allowed g --yes --if-exists",
	"transaction describe allowed open",
	"bench produce --topic t --duration 100ms --warmup 0s --rate 100",
	"topic delete allowed spare --yes --if-exists",
}

// deniedResources are all that the user is denied on those lines and on clientCommandLines.
var deniedResources = map[string][]string{
	"--topic":            {"t", "keyed", "conflicting", "spare", "mirrored", "relayed", "dlq.w", "retry.w"},
	"--topic-prefix":     {"oncemq-bench", "oncemq-verify"},
	"--group":            {"g", "w", "oncemq-mirror"},
	"--transactional-id": {"open"},
}

// A denial names a missing right, and its advice names only resources that were denied. Granting
// either ends the denials.
func TestAdviceNamesTheDeniedResource(t *testing.T) {
	database := pgtest.New(t, pgtest.Options{})

	for name, c := range map[string]struct {
		rights  string
		grantOf func(output string) string
	}{
		// With DESCRIBE, a command gets past its lookups, and is denied at a later request.
		"advice":              {rights: "--operation describe --topic * --group *", grantOf: advisedGrant},
		"one right at a time": {grantOf: namedGrant},
	} {
		t.Run(name, func(test *testing.T) {
			t := mirrorTest{test}
			site := t.prepareDenials()
			t.prepareOutbox(database, site.admin)
			for _, line := range slices.Concat(mixedCommandLines, clientCommandLines) {
				if flags, isCopier := strings.CutPrefix(line, "mirror run "); isCopier { // it logs denials, and goes on
					defer t.startCopier(flags + site.admin).stop()
					t.await("mirror status"+site.admin, 0)
					continue
				}
				if strings.HasPrefix(line, "cluster check") { // it names the right for each thing that it has not checked
					continue
				}
				if line == "outbox run" { // so does the relay
					t.relayRow(site.admin).stop()
					continue
				}

				t.want("acl allow site-copier --operation all --topic-prefix allowed --group-prefix allowed --transactional-id allowed"+site.admin, 0)
				if c.rights != "" {
					t.want("acl allow site-copier "+c.rights+site.admin, 0)
				}
				t.grantUntilAllowed(site, line, c.grantOf)
				t.want("acl delete site-copier --yes"+site.admin, 0)
			}
		})
	}
}

// prepareDenials returns a site with what the command lines need, apart from the open transaction.
func (t mirrorTest) prepareDenials() securedSite {
	dir := t.TempDir()
	t.Chdir(dir)
	t.Setenv("XDG_CONFIG_HOME", dir)
	testcert.WriteFile(dir, "password", []byte("correct horse"))

	source := brokertest.Start(t, 1, smallInternalTopics).Addr(1)
	t.want("topic create mirrored -b "+source, 0)
	testcert.WriteFile(dir, "source", []byte("bootstrap.servers="+source))

	site := t.startSecuredSite("site")
	for _, topic := range []string{"t", "allowed", "spare"} {
		t.want("topic create "+topic+" --partitions 1"+site.admin, 0)
		t.want("produce "+topic+site.admin+" < a\n", 0)
	}
	t.want("topic create conflicting --partitions 1 --config dedup.by=key --config dedup.conflict=dead-letter"+site.admin, 0)
	t.want("produce conflicting -K :"+site.admin+" < a:1\na:2\n", exitFailure, "conflicting lines: 2")
	t.want("transaction enable"+site.admin, 0)
	return site
}

var (
	denialPattern = regexp.MustCompile(`AUTHORIZATION_FAILED|not authorized`)
	advicePattern = regexp.MustCompile("`oncemq (acl allow User:site-copier [^`]+)`")
	rightPattern  = regexp.MustCompile(`this needs ([A-Z_]+) on the (?:cluster|(topic|group|transactional ID) "([^"]+)")`)
)

// advisedGrant returns the command that an error advises, or "".
func advisedGrant(output string) string {
	if advice := advicePattern.FindStringSubmatch(output); advice != nil {
		return advice[1]
	}
	return ""
}

// namedGrant returns the command that grants only the last right that an error names, or "".
func namedGrant(output string) string {
	all := rightPattern.FindAllStringSubmatch(output, -1)
	if all == nil {
		return ""
	}

	right := all[len(all)-1]
	resource := "--cluster"
	kind, name := right[2], right[3]
	if strings.HasPrefix(name, "oncemq-verify") || strings.HasPrefix(name, "oncemq-bench") {
		return advisedGrant(output) // each run has a new topic, so only a prefix can help
	}
	if kind != "" {
		resource = "--" + strings.Replace(kind, " ID", "-id", 1) + " " + name
	}
	return "acl allow User:site-copier --operation " + right[1] + " " + resource
}

// grantUntilAllowed runs a line as the site's copier, and the grant for each error as its admin, until
// nothing is denied.
func (t mirrorTest) grantUntilAllowed(site securedSite, line string, grantOf func(output string) string) {
	var granted []string
	for {
		var out watchedWriter
		code := t.execute(t.Context(), cmdutil.Env{In: strings.NewReader("a:1\n")}, &out, line+" -F "+site.copier)
		grant := grantOf(out.String())
		switch {
		case code == 0 || strings.Contains(out.String(), "super user"):
			return
		case (grant == "" || advisedGrant(out.String()) == "") && denialPattern.MatchString(out.String()):
			t.Errorf("%s: no right or no advice in:\n%s", line, &out)
			return
		case grant == "":
			return
		case slices.Contains(granted, grant):
			t.Errorf("%s: still denied after %q:\n%s", line, granted, &out)
			return
		}

		words := strings.Fields(grant + " " + advisedGrant(out.String()))
		for i, word := range words {
			if denied, names := deniedResources[word]; names && !slices.Contains(denied, words[i+1]) {
				t.Errorf("%s: the error names %s %s, which was not denied:\n%s", line, word, words[i+1], &out)
			}
		}
		t.want(grant+site.admin, 0)
		granted = append(granted, grant)
	}
}
