package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// rotatingClient can replace the credentials of a running producer.
const rotatingClient = "confluent-kafka"

var clusterDenied = regexp.MustCompile(`(?i)cluster.authorization.failed`)

// runRotation switches a running producer to another user, which takes effect when its session
// expires. The producer may keep its producer ID only if that user is the first one's successor.
func runRotation(ctx context.Context, b *secureBroker, command []string, out io.Writer) error {
	for _, successor := range []bool{true, false} {
		r := &secureRun{ctx: ctx, broker: b, command: command, mechanism: "SCRAM-SHA-512",
			session: &session{client: rotatingClient, topic: fmt.Sprint("successor-", successor), values: valuesOf(rotatingClient)}}
		if err := r.rotate(successor); err != nil {
			return fmt.Errorf("%s changes its user (successor: %t): %w", r.client, successor, err)
		}
	}
	fmt.Fprintf(out, "%s changes its user: only to a successor\n", rotatingClient)
	return nil
}

func (r *secureRun) rotate(successor bool) error {
	first, second := r.topic, r.topic+"-second"
	// The second user may write to the topic in both cases, so only the producer ID is at stake.
	if err := errors.Join(r.broker.prepare(r.ctx, first, "User:"+first), r.broker.prepare(r.ctx, second, "User:"+second),
		r.broker.allow(r.ctx, second, "--produce", "--topic", r.topic)); err != nil {
		return err
	}
	if successor {
		if err := r.broker.allow(r.ctx, second, "--successor-of", "User:"+first); err != nil {
			return err
		}
	}
	file := testcert.WriteFile(r.broker.dir, r.topic+".txt", []byte(strings.Join(r.values, "\n")+"\n"))
	return r.with(true, func() error {
		err := r.produceSlowly(file, second)
		switch {
		case successor && err == nil:
			return r.consume()
		case successor:
			return err
		case err == nil:
			return errors.New("another user continued with the producer ID")
		}
		return r.checkReport(clusterDenied, err)
	})
}

// allow runs `oncemq acl allow` for a user, as the admin.
func (b *secureBroker) allow(ctx context.Context, user string, flags ...string) error {
	admin := b.login("SCRAM-SHA-512", adminUser, true).write(b.dir, rotatingClient)
	return do(ctx, b.dir, b.Config().Binary, append([]string{"acl", "allow", "User:" + user, "-b", b.saslAddr, "-F", admin}, flags...)...)
}
