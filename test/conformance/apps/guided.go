package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
)

// The users of a guided migration. Neither is a super user.
const (
	adminUser  = "admin" // also runs the applications
	copierUser = "copier"
	password   = "secret"
)

// guided is a migration from one node of a release of Kafka, with the ACL commands of
// docs/from-kafka.md. The node has allow.everyone.if.no.acl.found=true, so a wrong command would lock
// out the ledger or the admin.
type guided struct {
	*migration
	release apachekafka.Release
	lib     string
}

func newGuided(f *fixture, release apachekafka.Release) *guided {
	m := &migration{f: f, topics: ledgerTopics(), groups: []string{drainedGroup}, flags: []string{"--acls"}}
	return &guided{migration: m, release: release}
}

func zooKeeperMigrationSteps(f *fixture) []step {
	g := newGuided(f, apachekafka.Kafka28)
	return slices.Concat(
		[]step{{"start Kafka 2.8 and ZooKeeper", sequence(g.download, g.startWith())}},
		g.copySteps(),
		[]step{{"records and committed offsets are equal", g.compare}})
}

// copySteps end with promoted topics, and with a source that is open again.
func (g *guided) copySteps() []step {
	return []step{
		{"write until Kafka has compacted a topic, and protect a topic and a group", sequence(g.startLedger, g.protect)},
		{"mirror check names what Kafka hides from the copier", g.checkHidden},
		{"grant that: the check passes, and the ledger goes on", sequence(g.follow("#### If Kafka allows everyone", "--add"), g.checkGranted)},
		{"mirror run: copy the backlog", sequence(g.auditACLs, g.startCopier, g.awaitCheckpoint)},
		{"kill the copier", g.killCopier},
		{"stop the ledger, and deny writes", sequence(g.stopLedger, g.follow("### Cut over", "--add"), g.awaitWrite(kerr.TopicAuthorizationFailed))},
		{"mirror promote", g.promote},
		{"the admin can undo the cut-over", sequence(g.follow(wayBackHeading, "--remove"), g.awaitWrite(kerr.MessageTooLarge))},
	}
}

func (g *guided) download(ctx context.Context) (err error) {
	g.lib, err = apachekafka.DownloadRelease(ctx, filepath.Join(g.f.downloads, "kafka"+string(g.release)), g.release)
	return err
}

// startWith returns an action that starts Kafka with further NAME=VALUE settings.
func (g *guided) startWith(settings ...string) func(context.Context) error {
	const loginModule = "org.apache.kafka.common.security.plain.PlainLoginModule required"

	authorizer := "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
	if g.release == apachekafka.Kafka28 {
		authorizer = "kafka.security.authorizer.AclAuthorizer"
	}
	settings = append(settings,
		"authorizer.class.name="+authorizer, "allow.everyone.if.no.acl.found=true",
		"super.users=User:ANONYMOUS", // the node itself
		"listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,REPLICATION:PLAINTEXT,CONTROLLER:PLAINTEXT",
		"sasl.enabled.mechanisms=PLAIN",
		fmt.Sprintf("listener.name.plaintext.plain.sasl.jaas.config=%s user_%s=%q user_%s=%[3]q;", loginModule, adminUser, password, copierUser),
		"log.cleaner.backoff.ms=500", "transaction.abort.timed.out.transaction.cleanup.interval.ms=500")

	return func(ctx context.Context) (err error) {
		if g.nodes, err = g.f.startNodes(ctx, apachekafka.Config{Lib: g.lib, Release: g.release, Nodes: 1, Set: settings}); err != nil {
			return err
		}
		if g.kafka, err = g.f.connect(g.nodes.Addrs(), kgo.SASL(plain.Auth{User: adminUser, Pass: password}.AsMechanism())); err != nil {
			return err
		}

		for _, user := range []string{adminUser, copierUser} {
			err = errors.Join(err, g.f.writeLines(user+".properties",
				"bootstrap.servers="+g.kafka.bootstrap(), "security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN",
				fmt.Sprintf("sasl.jaas.config=%s username=%q password=%q;", loginModule, user, password)))
		}
		g.source = []string{"--from-config", g.f.path(copierUser + ".properties")}
		return err
	}
}

// acls runs lines that call the guide's shell function of that name.
func (g *guided) acls(ctx context.Context, lines ...string) error {
	class := "kafka.admin.AclCommand"
	if g.release == apachekafka.Current {
		class = "org.apache.kafka.tools.AclCommand"
	}

	function := fmt.Sprintf(`acls() { java -cp '%s/*' %s --bootstrap-server %s --command-config '%s' "$@"; }`,
		g.lib, class, g.kafka.bootstrap(), g.f.path(adminUser+".properties"))
	_, err := output(ctx, "sh", "-ec", function+"\n"+strings.Join(lines, "\n"))
	return err
}

// follow returns an action that runs the guide's ACL commands with a flag, below a heading.
func (g *guided) follow(heading, flag string) func(context.Context) error {
	return func(ctx context.Context) error {
		blocks, err := g.f.manualBlocks(heading, "sh")
		if err != nil {
			return err
		}

		lines := regexp.MustCompile("acls "+flag+" .*").FindAllString(strings.Join(blocks, ""), -1)
		if g.release != apachekafka.Current {
			lines = slices.DeleteFunc(lines, func(line string) bool { return strings.HasSuffix(line, "# from Kafka 4 on") })
		}
		if len(lines) == 0 {
			return fmt.Errorf("docs/from-kafka.md has no `acls %s` below %q", flag, heading)
		}
		return g.acls(ctx, lines...)
	}
}

func (g *guided) protect(ctx context.Context) error {
	return g.acls(ctx, fmt.Sprintf("acls --add --allow-principal User:%s --topic %s --group %s --operation All", adminUser, paymentsTopic, drainedGroup))
}

func (g *guided) checkHidden(ctx context.Context) error {
	wanted := []string{"allow.everyone.if.no.acl.found", "hides topic " + paymentsTopic, "hides group " + drainedGroup}
	return await(ctx, func() error {
		printed, err := g.runCheck(ctx)
		if err == nil || slices.ContainsFunc(wanted, func(text string) bool { return !strings.Contains(printed, text) }) {
			return fmt.Errorf("want a failure with %q:\n%s", wanted, printed)
		}
		return nil
	})
}

// checkGranted requires that nothing is left unchecked, apart from what the release cannot list.
func (g *guided) checkGranted(ctx context.Context) error {
	summary := "0 errors, 0 unchecked"
	if g.release == apachekafka.Kafka28 {
		summary = "0 errors, 1 unchecked" // the transactional IDs
	}

	return await(ctx, func() error {
		if printed, _ := g.runCheck(ctx); !strings.Contains(printed, summary) {
			return fmt.Errorf("want %q:\n%s", summary, printed)
		}
		return g.ledger.awaitRounds(ctx, 1)
	})
}

// auditACLs lets OnceMQ store the copied ACLs, and still admit the check's anonymous clients.
func (g *guided) auditACLs(ctx context.Context) error {
	_, err := output(ctx, g.f.binary, "acl", "mode", "audit", "-b", g.f.oncemq.bootstrap())
	return err
}

func (g *guided) stopLedger(context.Context) error { return g.ledger.stop() }

// awaitWrite returns an action that waits until the admin's writes to a topic without ACLs end with an
// error. The record is too large for the topic, so that even a write that is allowed stores nothing.
func (g *guided) awaitWrite(want error) func(context.Context) error {
	return func(ctx context.Context) error {
		return await(ctx, func() error {
			client, err := g.kafka.newClient(kgo.DisableIdempotentWrite(), kgo.ProducerBatchMaxBytes(4<<20))
			if err != nil {
				return err
			}
			defer client.Close()

			err = client.ProduceSync(ctx, &kgo.Record{Topic: stampedTopic, Value: make([]byte, 2<<20)}).FirstErr()
			if !errors.Is(err, want) {
				return errors.Join(fmt.Errorf("produce: want the error %w", want), err)
			}
			return nil
		})
	}
}
