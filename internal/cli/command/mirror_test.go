package command

import (
	"context"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
	"github.com/oncemq/oncemq/internal/testutil/waittest"
)

var smallInternalTopics = brokertest.Settings("offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1", "group.initial.rebalance.delay.ms=0")

// mirrorTest runs command lines as the binary does.
type mirrorTest struct{ *testing.T }

// execute returns the exit code. Output and errors go to out.
func (t mirrorTest) execute(ctx context.Context, env cmdutil.Env, out *watchedWriter, line string) int {
	root := rootCommand(nil)
	root.SetErr(out)
	env.Out, env.Err, env.Prompt = out, out, out
	env.Now, env.Random = time.Now, rand.Float64
	return execute(cmdutil.WithEnv(ctx, env), root, strings.Fields(line))
}

// want runs a line, with what follows " < " as its input.
func (t mirrorTest) want(line string, code int, patterns ...string) {
	t.Helper()
	if err := t.try(line, code, patterns); err != nil {
		t.Fatal(err)
	}
}

// await is want that repeats the line until it has the expected result.
func (t mirrorTest) await(line string, code int, patterns ...string) {
	t.Helper()
	t.eventually(func() error { return t.try(line, code, patterns) })
}

func (t mirrorTest) try(line string, code int, patterns []string) error {
	line, input, _ := strings.Cut(line, " < ")
	var out watchedWriter
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute) // a copier would otherwise run forever
	defer cancel()
	if got := t.execute(ctx, cmdutil.Env{In: strings.NewReader(input)}, &out, line); got != code {
		return fmt.Errorf("%s: exit code %d, want %d:\n%s", line, got, code, &out)
	}
	return matchAll(line, out.String(), patterns...)
}

// matchAll checks text against regular expressions. One that begins with ! must not match.
func matchAll(what, text string, patterns ...string) error {
	for _, pattern := range patterns {
		if bare, negated := strings.CutPrefix(pattern, "!"); regexp.MustCompile(bare).MatchString(text) == negated {
			return fmt.Errorf("%s: want %s in:\n%s", what, pattern, text)
		}
	}
	return nil
}

func (t mirrorTest) eventually(check func() error) {
	t.Helper()
	waittest.Poller{Interval: 20 * time.Millisecond, Timeout: time.Minute}.Await(t, "a condition", check)
}

// runningService is `mirror run` or `outbox run` with its metrics, on a terminal.
type runningService struct {
	t    mirrorTest
	out  watchedWriter
	stop func() // like SIGTERM; it can be repeated
}

func (t mirrorTest) startCopier(flags string) *runningService {
	return t.startService("mirror run --interval 50ms " + flags)
}

func (t mirrorTest) startService(line string) *runningService {
	c := &runningService{t: t}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		line += " --metrics-listen 127.0.0.1:0"
		if code := t.execute(ctx, cmdutil.Env{ErrTerminal: true}, &c.out, line); code != 0 {
			t.Errorf("%s: exit code %d", line, code)
		}
		if t.Failed() {
			t.Logf("output of the service:\n%s", &c.out)
		}
	}()

	c.stop = func() {
		cancel()
		<-ended
	}
	t.Cleanup(c.stop)
	return c
}

func (c *runningService) awaitOutput(patterns ...string) {
	c.t.Helper()
	c.t.eventually(func() error { return matchAll("output of the service", c.out.String(), patterns...) })
}

func (c *runningService) awaitMetrics(patterns ...string) (scrape string) {
	c.t.Helper()
	c.awaitOutput("url=http")
	url := regexp.MustCompile(`url=(\S+)`).FindStringSubmatch(c.out.String())[1]
	c.t.eventually(func() error {
		_, scrape = get(c.t.T, url)
		return matchAll("metrics", scrape, patterns...)
	})
	return scrape
}

// securedSite is a broker with its own CA, SCRAM logins and enforced ACLs.
type securedSite struct {
	addr string
	// admin is a flag for the super user, and copier is the properties file of the site's copier.
	admin, copier string
}

func (t mirrorTest) startSecuredSite(name string) securedSite {
	ca, dir := testcert.NewCA(), t.TempDir()
	cluster := brokertest.Start(t, 1, smallInternalTopics, func(_ int, cfg *broker.Config) {
		listener := broker.ListenerConfig{Name: broker.DefaultListener, SASL: []string{"SCRAM-SHA-256"}}
		listener.TLS.Cert, listener.TLS.Key = ca.Server("127.0.0.1").Write(dir, "tls")
		cfg.Listeners = []broker.ListenerConfig{listener}
		cfg.ClusterSecretFile = testcert.WriteFile(dir, "cluster.key", []byte(strings.Repeat("a", 64)))
		cfg.FirstAdmin = broker.FirstAdmin{Name: "admin", Password: secret.New(name + "-password")}
	})
	properties := func(user string) string {
		return testcert.WriteFile(dir, user, fmt.Appendf(nil, "bootstrap.servers=%s\nsecurity.protocol=SASL_SSL\nssl.ca.location=%s\n"+
			"sasl.mechanism=SCRAM-SHA-256\nsasl.username=%s\nsasl.password=%s-password\n", cluster.Addr(1), ca.Write(dir, "ca"), user, name))
	}

	s := securedSite{addr: cluster.Addr(1), admin: " -F " + properties("admin"), copier: properties(name + "-copier")}
	t.want("user create "+name+"-copier"+s.admin+" < "+name+"-password", 0)
	t.want("acl mode"+s.admin, 0, "enforce")
	return s
}

// The steps of a migration work with exactly the rights that the help names.
func TestMirrorBetweenSecuredClusters(test *testing.T) {
	t := mirrorTest{test}
	old, standby := t.startSecuredSite("old"), t.startSecuredSite("new")
	from, to := " --from-config "+old.copier, " -F "+standby.copier
	t.want("topic create payments -p 2 --config retention.ms=-1 --config min.insync.replicas=1 --idempotency-keys --config dedup.missing=store"+old.admin, 0)
	t.want("produce payments -p 0"+old.admin+" < a\nb\nc\n", 0)
	t.want("group reset billing --topic payments:0 --to 2 --execute"+old.admin, 0)

	t.want("mirror check"+from, exitFailure, "error +topics: no topic is selected", "unchecked +topics: the user lacks Describe on all topics",
		"unchecked +groups: the user lacks Describe on all groups", "unchecked +users: ", "unchecked +acls: ", "unchecked +quotas: ")
	t.want("acl allow old-copier --operation describe --topic payments"+old.admin, 0)
	t.want("acl allow old-copier --operation describe,describe_configs --cluster"+old.admin, 0)
	t.want("mirror check --topics pay.* --groups .*"+from, exitFailure, "note +topics: the user lacks Describe on all topics",
		"error +settings: the user lacks DescribeConfigs on the topic\n +payments\n", "error +records: the user lacks Read on the topic\n +payments\n",
		"error +groups: the user lacks Describe on the group\n +billing\n", "unchecked +transactions: ")
	t.want("acl allow old-copier --operation read,describe_configs --topic *"+old.admin, 0)
	t.want("acl allow old-copier --operation describe --group * --transactional-id *"+old.admin, 0)
	t.want("acl allow app --produce --topic payments"+old.admin, 0)
	t.want("mirror check"+from, 0, "action +users: passwords cannot be copied.*\n +admin, old-copier\n", "no SCRAM password.*\n +app\n",
		"min.insync.replicas=1 is not copied", "first 64 KiB of 2 partitions", "has passed: 0 errors, 0 unchecked, 3 actions")

	// Neither side's properties apply to the other.
	t.want("mirror run --from "+old.addr+old.admin, exitFailure, "source: cannot connect.*TLS", "--from-config")
	t.want("mirror run -b "+standby.addr+" --from-config "+standby.copier, exitFailure, "destination: cannot connect.*TLS")

	t.want("acl allow new-copier --operation alter,alter_configs --cluster"+standby.admin, 0)
	t.want("acl allow new-copier --operation all --topic *"+standby.admin, 0)
	t.want("acl allow new-copier --operation read,delete --group *"+standby.admin, 0)
	t.want("acl allow monitor --operation describe --cluster"+standby.admin, 0)
	t.want("quota set --user app producer_byte_rate=1000 consumer_byte_rate=2000"+old.admin, 0)
	copier := t.startCopier("--acls" + from + to)
	t.await("mirror status"+to, 0, `\npayments +\S+ +20\S+Z \(\w+ ago\) +ok\n`)
	t.await("topic describe payments"+to, 0, "\nread-only mirror of cluster \\S+, copying; last checkpoint: 20", "dedup.scope=topic", "retention.ms=-1")
	t.want("produce payments"+standby.admin+" < d\n", exitFailure, "is a mirror")
	t.await("topic trim payments --before end --yes"+standby.admin, exitFailure, "is a mirror")
	t.want("group reset test --topic payments --to end --execute"+standby.admin, exitFailure, "is a mirror")
	t.want("consume payments -e --group test"+standby.admin, exitFailure, "is a mirror")
	copier.awaitOutput(`1 topic, lag 0, checkpoint \w+ ago, copied 3 records`)
	t.checkCopiedAccess(copier, old, standby)

	t.want("acl deny new-copier --operation describe --group oncemq-mirror"+standby.admin, 0)
	t.await("topic describe payments"+to, 0, `last checkpoint: \? .*needs DESCRIBE on the group`)
	t.want("mirror status"+to, exitFailure, "the checkpoint is unknown", "acl allow User:new-copier --operation describe --group oncemq-mirror")
	t.want("acl delete new-copier --permission deny --yes"+standby.admin, 0)

	t.want("mirror promote"+from+to, exitFailure, "needs Alter on the source's cluster", "!waiting", "!acl allow")
	t.want("acl allow old-copier --operation alter --cluster"+old.admin, 0)
	t.want("mirror promote"+from+to, 0, "\npayments +0 +0 +3\n", "groups: billing\n", "promoted 1 topic\n")
	t.want("mirror status"+to, exitFailure, "no selected topic is a mirror")
	t.want("produce payments -p 0"+standby.admin+" < d\n", 0)
	t.want("consume payments -e --group billing"+standby.admin, 0, "(^|\n)c\nd\n", "!b\n")
}

func (t mirrorTest) checkCopiedAccess(copier *runningService, old, standby securedSite) {
	t.want("acl list app"+standby.admin, 0, "WRITE")
	t.want("quota list"+standby.admin, 0, "1000", "2000")
	copier.awaitOutput("the source does not have this ACL.*User:monitor")
	copier.awaitMetrics("\noncemq_mirror_acl_differences 1\n", "\noncemq_mirror_copied_records_total 3\n", `\{topic="payments"\} 0`)

	t.want("acl delete app --yes"+old.admin, 0)
	t.want("quota delete --user app producer_byte_rate"+old.admin, 0)
	t.await("acl list"+standby.admin, 0, "!User:app", "User:monitor", "User:new-copier")
	t.await("quota list"+standby.admin, 0, "!1000", "2000")

	// Neither a denial for all users nor a denied list changes the standby. Both are faults.
	for denial, fault := range map[string]string{
		"* --operation alter --topic payments":      "could lock the copier out",
		"old-copier --operation describe --cluster": "source: get ACLs",
	} {
		t.want("acl deny "+denial+old.admin, 0)
		t.await("mirror status"+standby.admin, exitFailure, fault)
		copier.awaitMetrics("\noncemq_mirror_fault 1\n")
		t.want("acl list"+standby.admin, 0, `!User:\*`, "User:old-copier")

		t.want("acl delete --permission deny --yes "+denial+old.admin, 0)
		t.await("mirror status"+standby.admin, 0)
	}
}

func TestForcedPromotionAfterSourceIsLost(test *testing.T) {
	t := mirrorTest{test}
	old := brokertest.Start(t, 1, smallInternalTopics)
	at, to := " -b "+old.Addr(1), " -b "+brokertest.Start(t, 1, smallInternalTopics).Addr(1)
	for _, topic := range []string{"a", "b", "unselected"} {
		t.want("topic create "+topic+at, 0)
		t.want("produce "+topic+at+" < 1\n2\n", 0)
	}
	t.want("mirror run --from "+old.Addr(1)+at, exitFailure, "same cluster")

	copier := t.startCopier("--json --exclude-topics un.* --idempotency-keys --config retention.ms=2d --from " + old.Addr(1) + to)
	copier.awaitOutput(`\{"checkpoint":"20[^"]+Z","topics":2,"partitions":2,"stopped_partitions":0,"groups":0,"lag":0,"copied_records":4,`)
	t.await("topic describe a --json"+to, 0, `"retention.ms":"172800000"`, `"dedup_scope":"topic"`, `"dedup.missing":"store"`, `"mirror":\{"state":"copying",.*"checkpoint":"20`)
	t.want("mirror status --topics a --json"+to, 0, `^\{"topic":"a","healthy":true,.*"partitions":\[\{"partition":0,"offset":2,.*\n$`)
	copier.stop()
	old.Stop(1)

	t.want("group delete oncemq-mirror --yes"+to, exitFailure, "a failover needs")
	t.want("group delete oncemq-mirror --topic a --yes"+to, exitFailure, "a failover needs")
	t.want("group reset oncemq-mirror --all-topics --to beginning --execute"+to, exitFailure, "is a mirror")

	t.await("mirror status --max-age 1ms"+to, exitFailure, "older than 1ms", "not up to date: 2 of 2 mirrors")
	t.want("mirror promote --from "+old.Addr(1)+to, exitFailure, "source: cannot reach a broker", "!-b ")
	t.want("mirror promote --force"+to, exitFailure, "\na +0 +0 +2\nb +0 +0 +2\noldest checkpoint: 20", "pass --yes")
	for _, c := range []struct {
		answer, want string
		code         int
	}{{"n\n", "not confirmed", exitFailure}, {"y\n", "promoted 1 topic", 0}} {
		var out watchedWriter
		code := t.execute(t.Context(), cmdutil.Env{In: strings.NewReader(c.answer), InTerminal: true}, &out, "mirror promote --force --topics a"+to)
		if err := matchAll("output", out.String(), `Promote 1 topic\?`, c.want); err != nil || code != c.code {
			t.Fatalf("answer %q: exit code %d, want %d; %v", c.answer, code, c.code, err)
		}
	}

	t.want("mirror promote --force --yes --json"+to, 0, "\noldest checkpoint: 20", `(?m)^\{"partitions":\[\{"topic":"b","partition":0,"start":0,"end":2\}\]`)
	t.want("mirror promote --force --yes"+to, exitFailure, "no mirror is selected")
	t.want("topic describe"+to, 0, "!read-only mirror", "\nformer mirror of cluster \\S+, topic ID \\S{22}\npromoted at 20", "!unselected")
}

func TestMirrorUsageErrors(test *testing.T) {
	t := mirrorTest{test}
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	if err := cmdutil.ProfileStore().Write("old", map[string]string{"bootstrap.servers": "127.0.0.1:1"}, false); err != nil {
		t.Fatal(err)
	}
	empty := testcert.WriteFile(t.TempDir(), "empty", nil)

	for line, want := range map[string]string{
		"check":                                  "either --from or --from-config is required",
		"check --from kafka":                     "profile kafka does not exist.*an address needs a port",
		"check --from old --from-config x":       "conflicts with a profile",
		"check --from-config " + empty:           "lack bootstrap.servers",
		"check --from old --topics (":            "missing closing",
		"run --from old --config retention=1":    "did you mean",
		"run --from old --config retention.ms=":  "retention.ms",
		"run --from old --replication-factor 0":  "must be from 1",
		"run --from old --interval 0s":           "must be positive",
		"run --from old --metrics-listen 9645":   "must be HOST:PORT",
		"status --max-age -1s":                   "must be positive",
		"promote":                                "or --force",
		"promote --force --from old":             "mutually exclusive",
		"promote --from old --accept all":        "must be records, keys",
		"promote --from old --keep-offsets":      "needs --force",
		"run --from old --config (:dedup.by=key": "missing closing",
		"promote --force --topics=":              "a regular expression is required",
	} {
		t.want("mirror "+line, exitUsage, want)
	}

	t.Setenv(config.ProfileEnv, "old")
	t.want("mirror run --from old -b 127.0.0.1:2", exitUsage, "profile old is the source, but would also apply to the destination")
	t.want("mirror check", exitUsage, "either --from or --from-config is required")
}
