package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"time"
)

// What the example logs when a payment arrives again.
const (
	bookedAgain  = "payment is already booked"
	chargedAgain = `"POST /charges HTTP/1.1" 200`
)

// tally adds up the losses of the first site and of the shop's database.
type tally struct {
	uncopied, backlog, resent int
	forgotten, unknown        int // by the shop's database
	loss                      loss
}

// trace appends a line to faults.log, with a time that can be compared with the other logs.
func (w *world) trace(event string) {
	file, err := os.OpenFile(w.Path("faults.log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err == nil {
		_, err = fmt.Fprintln(file, time.Now().Format(time.StampMilli), event)
		err = errors.Join(err, file.Close())
	}
	if err != nil {
		w.Violate("%v", err)
	}
}

// judge prints the report. It fails on a violation, and if the run has not exercised a safeguard.
func (w *world) judge(ctx context.Context) error {
	b, err := w.readBooks(ctx)
	if err != nil {
		return err
	}
	rebooked, ledgerErr := countInLogs(bookedAgain, w.bookkeepers...)
	recharged, providerErr := countInLogs(chargedAgain, w.provider)
	if err := errors.Join(ledgerErr, providerErr); err != nil {
		return err
	}

	fmt.Fprintf(w.Out, "payments: %d committed, %d in the topic, %d booked, %d charged\n",
		len(b.Payments), len(b.Records), len(b.Bookings), len(b.Charges))
	fmt.Fprintf(w.Out, "losses of the site: %d, with %d uncopied payments and %d in the queue\n", w.losses, w.tally.uncopied, w.tally.backlog)
	fmt.Fprintf(w.Out, "resent by the relays: %d\n", w.tally.resent)
	fmt.Fprintf(w.Out, "restores and failovers of the shop's database: %d each, with %d forgotten payments and %d unknown rows\n",
		w.losses, w.tally.forgotten, w.tally.unknown)
	fmt.Fprintf(w.Out, "outbox status: %d passed, %d failed\n", w.statuses.passed, w.statuses.failed)
	fmt.Fprintf(w.Out, "redelivered: %d to the ledger, %d to the provider\n", rebooked, recharged)
	w.reportFaults()

	if found := check(b); len(found) > 0 {
		return fmt.Errorf("the books disagree:\n%v", found)
	}
	if w.tally.resent <= w.tally.uncopied || rebooked == 0 || recharged == 0 {
		return errors.New("the topic, the ledger or the provider never got a payment twice")
	}
	w.Logf("the books agree")
	return nil
}

// reportFaults prints the faults of each component, and fails if a kind never happened.
func (w *world) reportFaults() {
	fmt.Fprintln(w.Out, "faults:")
	for _, l := range w.lanes {
		fmt.Fprintf(w.Out, "  %-18s %v\n", l.component, l.schedule)
		if missing := l.schedule.Missing(); len(missing) > 0 {
			w.Fail("inconclusive: faults never happened: %s: %v", l.component, missing)
		}
	}
}

func countInLogs(text string, services ...*service) (count int, _ error) {
	for _, s := range services {
		log, err := os.ReadFile(s.log)
		if err != nil {
			return 0, err
		}
		count += bytes.Count(log, []byte(text))
	}
	return count, nil
}
