package main

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

//go:embed securitytools.txt
var securityToolsScript string

// securityMarker begins the generated security table of a document.
const securityMarker = "<!-- written by go run ./test/conformance --security --write docs/reference/clients.md -->\n"

// secureClients are the clients that --security runs by default.
var secureClients = []string{"franz-go", "sarama", "kcat", "java", "confluent-kafka"}

// What a client must report, in its error or its log.
var (
	loginFailed  = regexp.MustCompile(`(?i)authentication.?(failed|error|exception)|invalid_token|certificate.required|unknown.(ca|certificate authority)`)
	topicDenied  = regexp.MustCompile(`(?i)topic.?authorization|not authorized( to access this|: this needs (DESCRIBE|WRITE) on the) topic`)
	groupDenied  = regexp.MustCompile(`(?i)group.?authorization|not authorized( to access this|: this needs (DESCRIBE|READ) on the) group`)
	errReconnect = errors.New("reconnects")
)

// secureRun is one client's run with one mechanism.
type secureRun struct {
	*session
	ctx       context.Context
	broker    *secureBroker
	command   []string
	mechanism string
	principal string
	version   string
	err       error // nil, errUnsupported, errReconnect or a failure
}

// runSecurity runs each client with each mechanism, and Kafka's tools.
func runSecurity(ctx context.Context, cfg config, root, dir, lib string, out io.Writer) (err error) {
	commands := make(map[string][]string)
	for _, name := range cfg.clients {
		if commands[name], err = find(name).prepare(ctx, root, dir); err != nil {
			return err
		}
	}
	b, err := startSecureBroker(ctx, cfg.binary, dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.stop()) }()
	var running sync.WaitGroup
	if cfg.tools {
		admin := b.login("SCRAM-SHA-512", adminUser, true).write(dir, "java")
		alice := b.login("SCRAM-SHA-256", "alice", true).write(dir, "java")
		script := strings.NewReplacer("AS_ADMIN", "--command-config "+admin, "AS_ALICE", "--command-config "+alice).Replace(securityToolsScript)
		running.Go(func() {
			err = runTools(ctx, &target{name: "OnceMQ", bootstrap: b.saslAddr}, script, root, dir, lib, out)
		})
	}
	var runs []*secureRun
	slots := make(chan struct{}, maxParallel)
	for _, mechanism := range mechanisms {
		for _, name := range cfg.clients {
			r := &secureRun{ctx: ctx, broker: b, command: commands[name], mechanism: mechanism,
				session: &session{client: name, topic: strings.ToLower(name + "-" + mechanism), values: valuesOf(name)}}
			runs = append(runs, r)
			slots <- struct{}{}
			running.Go(func() {
				defer func() { <-slots }()
				r.err = r.run()
				if r.cell() == "no" {
					fmt.Fprintf(out, "%s with %s: FAILED: %v\n", name, mechanism, r.err)
				} else {
					fmt.Fprintf(out, "%s with %s: %s\n", name, mechanism, r.cell())
				}
			})
		}
	}
	running.Wait()
	for _, r := range runs {
		if r.cell() == "no" {
			err = errors.Join(err, fmt.Errorf("%s failed with %s", r.client, r.mechanism))
		}
	}
	if command := commands[rotatingClient]; command != nil {
		err = errors.Join(err, runRotation(ctx, b, command, out))
	}
	if cfg.write != "" {
		err = errors.Join(err, writeBetween(cfg.write, securityMarker, securityTable(runs, cfg.clients)))
	}
	return err
}

func (r *secureRun) cell() string {
	switch r.err {
	case nil:
		return "yes"
	case errUnsupported:
		return "–"
	case errReconnect:
		return "yes, reconnects"
	}
	return "no"
}

func securityTable(runs []*secureRun, clients []string) string {
	table := "| Client | " + strings.Join(mechanisms, " | ") + " |\n|" + strings.Repeat("---|", 1+len(mechanisms)) + "\n"
	for _, client := range clients {
		version, cells := "", ""
		for _, r := range runs {
			if r.client == client {
				version, cells = cmp.Or(version, r.version), cells+" "+r.cell()+" |"
			}
		}
		table += "| " + client + " " + version + " |" + cells + "\n"
	}
	return table
}

func (r *secureRun) run() error {
	if r.client == "kcat" && r.mechanism == oauthBearer {
		return errUnsupported // it has no way to pass a signed token to librdkafka
	}
	if r.principal = "User:" + r.topic; r.mechanism == mutualTLS {
		r.principal = "User:CN=" + r.topic
	}

	// A token may not have the name of a local user.
	prepare := r.broker.prepare
	if r.mechanism == oauthBearer {
		prepare = r.broker.prepareTopics
	}
	if err := prepare(r.ctx, r.topic, r.principal); err != nil {
		return err
	}
	file := testcert.WriteFile(r.broker.dir, r.topic+".txt", []byte(strings.Join(r.values, "\n")+"\n"))
	one := testcert.WriteFile(r.broker.dir, r.topic+"-rejected.txt", []byte("rejected\n"))
	err := r.with(false, func() error {
		if r.client == "franz-go" { // its producer retries a failed login without limit by default
			return r.expectReport(loginFailed, "describe", r.topic)
		}
		return r.expectReport(loginFailed, "produce", r.topic, 0, "none", one)
	})
	if err != nil {
		return fmt.Errorf("invalid credentials: %w", err)
	}
	var byProducer, inAll int
	err = r.with(true, func() (err error) {
		version, err := r.call(commandTimeout, "version")
		r.version = strings.Join(version, " ")
		for _, step := range []func() error{
			func() error { return r.produceSlowly(file) },
			func() (err error) { byProducer, err = r.broker.reauthentications(r.principal); return err },
			r.consume,
			func() (err error) { inAll, err = r.broker.reauthentications(r.principal); return err },
			func() error { return r.expectReport(topicDenied, "produce", forbidden(r.topic), 0, "none", one) },
			r.joinForbidden,
		} {
			if err == nil {
				err = step()
			}
		}
		return err
	})
	switch {
	case err != nil || r.mechanism == mutualTLS || byProducer > 0 && inAll > byProducer:
		return err
	case inAll == 0 && r.client == "kcat":
		return errReconnect // librdkafka re-authenticates from 2.2.0
	}
	return fmt.Errorf("re-authentications: %d while producing and %d while consuming, want both", byProducer, inAll-byProducer)
}

// with calls do while the client runs with valid or invalid credentials.
func (r *secureRun) with(valid bool, do func() error) (err error) {
	addr, properties := r.broker.saslAddr, r.broker.login(r.mechanism, r.topic, valid).write(r.broker.dir, r.client)
	if r.mechanism == mutualTLS {
		addr = r.broker.mtlsAddr
	}
	if r.program, err = startProgram(r.ctx, append([]string{"env", "CLIENT_PROPERTIES=" + properties}, r.command...), addr); err != nil {
		return err
	}
	err = do()
	if logs := r.stop(); err != nil {
		return fmt.Errorf("%w\n%s", err, logs)
	}
	return nil
}

// expectReport sends a command that must fail for the given reason.
func (r *secureRun) expectReport(reason *regexp.Regexp, words ...any) error {
	_, err := r.call(commandTimeout, words...)
	if err == nil {
		return fmt.Errorf("%v succeeded", words)
	}
	return eventually(func() error { return r.checkReport(reason, err) })
}

func (r *secureRun) checkReport(reason *regexp.Regexp, err error) error {
	if !reason.MatchString(fmt.Sprintln(err, r.stderr.String())) {
		return errors.Join(fmt.Errorf("neither the error nor the log matches %s", reason), err)
	}
	return nil
}

// produceSlowly produces for two session lifetimes, and checks that one idempotent producer did.
// Any options follow the pause in the produce command.
func (r *secureRun) produceSlowly(file string, options ...any) error {
	const flushes = 10
	words := []any{"produce", r.topic, 0, "none", file, 2 * sessionLifetime.Milliseconds() / flushes}
	if err := r.expect(nil, append(words, options...)...); err != nil {
		return fmt.Errorf("produce: %w", err)
	}
	described, err := r.broker.admin.DescribeProducers(r.ctx, map[string]map[int32]struct{}{r.topic: {0: {}}})
	if err != nil {
		return fmt.Errorf("describe producers: %w", err)
	}
	if producers := described.SortedProducers(); len(producers) != 1 || producers[0].LastSequence != records-1 {
		return fmt.Errorf("producers = %+v, want one that sent all records", producers)
	}
	return nil
}

// consume stays in a consumer group for two session lifetimes, in which it must get each record
// once and in order, and then commits.
func (r *secureRun) consume() error {
	if err := r.expect(nil, "join", r.topic, r.topic); err != nil {
		return fmt.Errorf("join: %w", err)
	}
	var got, want []string
	for offset, value := range r.values {
		want = append(want, fmt.Sprint("0 ", offset, " ", value))
	}
	for last := time.Now(); time.Since(last) < commandTimeout && (len(got) < records || time.Since(last) < 2*sessionLifetime); {
		lines, err := r.call(commandTimeout, "poll")
		if len(lines) > 0 && err == nil {
			got, last = append(got, lines...), time.Now()
			_, err = r.call(commandTimeout, "commit")
		}
		if isFailure(err) {
			return fmt.Errorf("consume: %w", err)
		}
	}
	if !slices.Equal(got, want) {
		return fmt.Errorf("consumed %d records that are not the %d produced", len(got), records)
	}
	if err := r.expect(nil, "leave"); err != nil {
		return fmt.Errorf("leave: %w", err)
	}
	offsets, err := r.broker.admin.FetchOffsets(r.ctx, r.topic)
	if committed, _ := offsets.Lookup(r.topic, 0); err == nil && committed.At != records {
		return fmt.Errorf("committed offset = %d, want %d", committed.At, records)
	}
	return err
}

func (r *secureRun) joinForbidden() error {
	if err := r.expect(nil, "join", forbidden(r.topic), r.topic); err != nil {
		return r.checkReport(groupDenied, err)
	}
	return eventually(func() error {
		_, err := r.call(commandTimeout, "poll")
		return r.checkReport(groupDenied, err)
	})
}
