package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The load is inputsPerTick inputs every tick.
const (
	inputsPerTick = 4
	defaultTick   = 20 * time.Millisecond
)

// An input is the count-th occurrence of a word. Its result has the word as its key, and the count
// as its value.
type input struct {
	word  string
	count int
}

// exactlyOnce checks an application that writes its results in transactions. Nodes and the
// application are killed under load, and a read_committed consumer must still get each input's
// result once, and each word's results in order.
type exactlyOnce struct {
	f      *fixture
	output string // the topic of the results
	send   func(context.Context, []input) error
	start  func(context.Context) (*program, error)
	groups []string // in which a killed application leaves members
	// oneWord makes every word empty, for an application whose results have no keys.
	oneWord bool
	// tick replaces defaultTick, unless it is 0.
	tick time.Duration

	program *program
	mu      sync.Mutex
	inputs  int
	counts  map[string]int // of the words sent
}

// steps returns the full check.
func (e *exactlyOnce) steps() []step {
	return []step{
		e.firstStep(),
		e.nodesStep(),
		{"kill each node at any point", e.underLoad(e.eachNode(e.killNode))},
		e.applicationStep(),
		{"kill the application and all nodes at once", e.underLoad(e.killEverything)},
	}
}

func (e *exactlyOnce) firstStep() step {
	e.counts = make(map[string]int)
	return step{"process records in transactions", sequence(e.f.enableTransactions, e.createTopics, e.restart, e.underLoad(e.verify))}
}

func (e *exactlyOnce) nodesStep() step {
	return step{"kill each node in an open transaction", e.underLoad(e.eachNode(e.killNodeInTransaction))}
}

func (e *exactlyOnce) applicationStep() step {
	return step{"kill the application: its open transaction is aborted", e.underLoad(e.killInTransaction)}
}

func (e *exactlyOnce) createTopics(ctx context.Context) error {
	partitions := int32(3)
	if e.oneWord {
		partitions = 1 // records without keys are in order only then
	}
	return errors.Join(e.f.active.createTopic(ctx, textTopic, 3), e.f.active.createTopic(ctx, e.output, partitions))
}

// restart starts the application, for the first time or after a kill.
func (e *exactlyOnce) restart(ctx context.Context) (err error) {
	if e.program != nil && len(e.groups) > 0 {
		if err := e.f.active.removeMembers(ctx, e.groups...); err != nil {
			return err
		}
	}
	e.program, err = e.start(ctx)
	return err
}

func (e *exactlyOnce) kill(context.Context) error { return e.program.kill() }

// underLoad returns a function that sends inputs while an action runs, and then verifies all
// results.
func (e *exactlyOnce) underLoad(action func(context.Context) error) func(context.Context) error {
	return sequence(func(ctx context.Context) error { return e.sendDuring(ctx, action) }, e.verify)
}

// sendDuring sends inputs while an action runs.
func (e *exactlyOnce) sendDuring(ctx context.Context, action func(context.Context) error) error {
	done := make(chan error, 1)
	go func() { done <- action(ctx) }()
	for {
		if err := e.send(ctx, e.nextInputs()); err != nil {
			e.f.abort(err)
			return errors.Join(err, <-done)
		}
		select {
		case err := <-done:
			return err
		case <-time.After(cmp.Or(e.tick, defaultTick)):
		}
	}
}

// nextInputs returns words that recur, which show the order and overwrite state, and words that
// occur once, whose loss no duplicate can hide.
func (e *exactlyOnce) nextInputs() (inputs []input) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for range inputsPerTick {
		e.inputs++
		word := fmt.Sprint("often-", e.inputs%7)
		if e.oneWord {
			word = ""
		} else if e.inputs%2 == 0 {
			word = fmt.Sprint("once-", e.inputs)
		}
		e.counts[word]++
		inputs = append(inputs, input{word, e.counts[word]})
	}
	return inputs
}

// sent returns the count of each word that has been sent or is being sent.
func (e *exactlyOnce) sent() map[string]int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return maps.Clone(e.counts)
}

// verify waits for the results of all inputs so far. It also waits until every transaction that is
// open in the output has ended, because read does.
func (e *exactlyOnce) verify(ctx context.Context) error {
	want := e.sent()
	return await(ctx, func() error {
		partitions, err := e.f.active.read(ctx, e.output)
		if err != nil {
			return err
		}
		return checkCounts(slices.Concat(partitions...), want, e.sent())
	})
}

// pauseInTransaction leaves the application paused while a transaction with results is open.
func (e *exactlyOnce) pauseInTransaction(ctx context.Context) error {
	return await(ctx, func() error {
		if err := e.program.process.Pause(); err != nil {
			return err
		}
		if err := e.f.active.checkOpenTransaction(ctx, e.output); err != nil {
			return errors.Join(err, e.program.process.Resume())
		}
		return nil
	})
}

// eachNode returns a function that kills the nodes in turn, so that every leader and coordinator
// fails over.
func (e *exactlyOnce) eachNode(kill func(context.Context, int) error) func(context.Context) error {
	return func(ctx context.Context) error {
		for i := range e.f.nodes.Nodes() {
			if err := kill(ctx, i); err != nil {
				return fmt.Errorf("node %d: %w", i+1, err)
			}
		}
		return nil
	}
}

// killNode kills a node and resumes a paused application. The node stays down until the
// application has caught up without it.
func (e *exactlyOnce) killNode(ctx context.Context, i int) error {
	if err := errors.Join(e.f.nodes.Node(i).Kill(), e.program.process.Resume()); err != nil {
		return err
	}
	if err := e.verify(ctx); err != nil {
		return err
	}
	return e.f.restartNodes(ctx, i)
}

func (e *exactlyOnce) killNodeInTransaction(ctx context.Context, i int) error {
	if err := e.pauseInTransaction(ctx); err != nil {
		return err
	}
	return e.killNode(ctx, i)
}

// killInTransaction kills and restarts the application until that has aborted results. One kill is
// not always enough: Flink commits an open transaction after a restart if its checkpoint has it.
func (e *exactlyOnce) killInTransaction(ctx context.Context) error {
	before, err := e.aborted(ctx)
	for after := before; err == nil && after == before; {
		if err = sequence(e.pauseInTransaction, e.kill, e.restart, e.verify)(ctx); err == nil {
			after, err = e.aborted(ctx)
		}
	}
	return err
}

func (e *exactlyOnce) killEverything(ctx context.Context) error {
	if err := e.pauseInTransaction(ctx); err != nil {
		return err
	}
	var all []int
	for i := range e.f.nodes.Nodes() {
		if err := e.f.nodes.Node(i).Kill(); err != nil {
			return err
		}
		all = append(all, i)
	}
	if err := errors.Join(e.program.kill(), e.f.restartNodes(ctx, all...)); err != nil {
		return err
	}
	return sequence(e.restart, e.verify)(ctx)
}

// aborted returns the number of results that only a read_uncommitted consumer gets.
func (e *exactlyOnce) aborted(ctx context.Context) (n int, err error) {
	err = await(ctx, func() error {
		all, err := e.f.active.readIsolated(ctx, e.output, kgo.ReadUncommitted())
		if err != nil {
			return err
		}
		// This read ends later, so it has each record of the first that is ever committed.
		committed, err := e.f.active.read(ctx, e.output)
		if err != nil {
			return err
		}
		n = 0
		for i, records := range all {
			for _, r := range records {
				if _, ok := slices.BinarySearchFunc(committed[i], r.Offset, func(c *kgo.Record, offset int64) int { return int(c.Offset - offset) }); !ok {
					n++
				}
			}
		}
		return nil
	})
	return n, err
}

// sendAs returns a function that produces each input to textTopic, with its word as the key.
func (f *fixture) sendAs(value func(input) string) func(context.Context, []input) error {
	return func(ctx context.Context, inputs []input) error {
		var records []*kgo.Record
		for _, in := range inputs {
			records = append(records, &kgo.Record{Topic: textTopic, Key: []byte(in.word), Value: []byte(value(in))})
		}
		return f.active.produce(ctx, records...)
	}
}

// countText is the value of an input for an application that copies it.
func countText(in input) string { return strconv.Itoa(in.count) }
