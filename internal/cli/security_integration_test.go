//go:build integration

package cli

import (
	"context"
	"crypto/rand"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/security/scram"
	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
)

func TestUserAndACLCommandsWorkWithApacheKafka(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	lib, err := apachekafka.Download(ctx, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	kafka, err := apachekafka.Start(ctx, apachekafka.Config{Lib: lib, Dir: t.TempDir(), Nodes: 1, Set: []string{
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:ANONYMOUS",
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer kafka.Close()
	if _, err := kafka.AwaitReady(ctx); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	env, brokers := Env{Out: &out, Err: &out, Now: time.Now}, Brokers{Addresses: kafka.Addrs()}
	selection, err := ACLFlags{Permission: "allow", Principals: []string{"app"}, Consume: true, Groups: []string{"g"}}.Parse()
	if err != nil {
		t.Fatal(err)
	}
	password := PasswordOptions{Brokers: brokers, User: "app", Password: secret.New("p"), Entropy: rand.Reader}
	acls := ACLOptions{Brokers: brokers, Selection: selection, Yes: true}
	// Kafka's brokers apply a change after the controller has acknowledged it.
	expectListed := func(change error, want ...string) {
		t.Helper()
		for out.Reset(); change == nil && (!strings.Contains(out.String(), want[0]) || !strings.Contains(out.String(), want[1])); {
			out.Reset()
			if change = ListUsers(ctx, env, brokers, false); change == nil {
				change = ListACLs(ctx, env, acls)
			}
		}
		if change != nil {
			t.Fatalf("%v; listed %q, want %q", change, out.String(), want)
		}
	}
	const both = "SCRAM-SHA-256,SCRAM-SHA-512"
	expectListed(CreateUser(ctx, env, CreateUserOptions{PasswordOptions: password, Mechanisms: scram.Mechanisms[:]}), both, "no ACLs")
	expectListed(ChangePassword(ctx, env, password), both, "no ACLs")
	expectListed(CreateACLs(ctx, env, acls), both, "User:app")
	expectListed(DeleteACLs(ctx, env, acls), both, "no ACLs")
	expectListed(DeleteUsers(ctx, env, DeleteUsersOptions{Brokers: brokers, Names: []string{"app"}}), "no users", "no ACLs")

	// Kafka skips OnceMQ's tagged fields.
	if err := CreateTopic(ctx, env, CreateTopicOptions{Brokers: brokers, Name: "t", Partitions: 1, Replication: 1}); err != nil {
		t.Fatal(err)
	}
	for !strings.Contains(out.String(), `"end_offset":0`) && ctx.Err() == nil {
		out.Reset()
		err = DescribeTopics(ctx, env, DescribeTopicsOptions{Brokers: brokers, Names: []string{"t"}, JSON: true})
	}
	if text := out.String(); !strings.Contains(text, `"end_offset":0`) || strings.Contains(text, "dedup") {
		t.Errorf("described topic = %q, %v; want its offsets and no idempotency keys", text, err)
	}
}
