package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// runKeyAccess checks who can read a dead letter, and that `verify --idempotency-keys` works without
// the right to alter its topics.
func runKeyAccess(ctx context.Context, binary, dir string, out io.Writer) (err error) {
	if dir, err = os.MkdirTemp(dir, "key-access-"); err != nil {
		return fmt.Errorf("create working directory: %w", err)
	}
	b, err := startSecureBroker(ctx, binary, dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.stop()) }()
	if err := errors.Join(b.prepare(ctx, "alice", "User:alice"), b.prepare(ctx, "bob", "User:bob")); err != nil {
		return err
	}
	amounts := testcert.WriteFile(dir, "amounts", []byte("first-amount\nother-amount\n"))
	for _, step := range []struct {
		user, line, want string // want is part of the output, or of the error if fails is set
		fails            bool
	}{
		{adminUser, "topic alter alice --idempotency-keys --config dedup.conflict=dead-letter", "", false},
		{"alice", "produce alice -H idempotency-key=invoice-17 -f " + amounts, "conflicting lines: 2", true},
		{"alice", "key conflicts alice", "other-amount", false},
		{"bob", "key conflicts alice", "grant access", true},
		{"bob", "key get alice invoice-17", "grant access", true},
		{"bob", "consume -e __dedup_conflicts", "only a super user", true},
		{adminUser, "acl allow User:bob --operation create,write,read,delete --topic-prefix oncemq-verify-", "", false},
		{"bob", "verify --idempotency-keys --duration 1ms", "1 of 7 checks across partitions did not run", false},
	} {
		properties := testcert.WriteFile(dir, step.user+".properties", fmt.Appendf(nil,
			"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\nsasl.username=%s\nsasl.password=%s\n", step.user, password))
		got, err := commandLine{binary, []string{"-b", b.Addr(), "--command-config", properties}}.oncemq(ctx, step.line)
		switch {
		case step.fails && (got != "" || !strings.Contains(fmt.Sprint(err), step.want)):
			return errors.Join(fmt.Errorf("%s as %s: got %q, want an error with %q", step.line, step.user, got, step.want), err)
		case !step.fails && (err != nil || !strings.Contains(got, step.want)):
			return errors.Join(fmt.Errorf("%s as %s: got %q, want %q", step.line, step.user, got, step.want), err)
		}
	}
	fmt.Fprintln(out, "dead letters, lookup and verify under ACLs: ok")
	return nil
}
