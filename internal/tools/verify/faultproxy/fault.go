package faultproxy

import (
	"errors"
	"fmt"
	"strings"
)

// Fault is a kind of network fault.
type Fault uint8

// The kinds of fault. A close affects both the client's and the broker's connection, and is a TCP
// reset half of the time.
const (
	DropAndClose     Fault = iota // drop a response, then close
	DropAndHang                   // drop a response and all later ones until the client disconnects
	TruncateRequest               // deliver part of a request, then close
	TruncateResponse              // deliver part of a response, then close
	DelayRequest                  // delay a request, and so all later ones
	DelayResponse                 // delay a response, and so all later ones
	FragmentRequest               // deliver a request in small writes
	FragmentResponse              // deliver a response in small writes
	numFaults
)

var faultNames = [numFaults]string{
	"responses dropped with close", "responses dropped with hang", "requests truncated", "responses truncated",
	"requests delayed", "responses delayed", "requests fragmented", "responses fragmented",
}

// String returns the fault's label in a list of counts.
func (f Fault) String() string {
	if f >= numFaults {
		return fmt.Sprintf("fault %d", uint8(f))
	}
	return faultNames[f]
}

// Rates holds the probability of each Fault per request or response, 0 to 1. DropAndClose,
// DropAndHang and TruncateResponse are mutually exclusive, so their sum is at most 1. Any other
// frame can be both delayed and fragmented.
type Rates [numFaults]float64

func (r Rates) check() error {
	for f, rate := range r {
		if !(rate >= 0 && rate <= 1) { // also rejects NaN
			return fmt.Errorf("rate of %v: %v is outside 0 to 1", Fault(f), rate)
		}
	}
	if r[DropAndClose]+r[DropAndHang]+r[TruncateResponse] > 1 {
		return errors.New("the rates of dropped and truncated responses add up to more than 1")
	}
	return nil
}

// Counts holds how often each Fault has happened.
type Counts [numFaults]int64

// String lists every fault with its count on one line.
func (c Counts) String() string {
	var parts []string
	for f, n := range c {
		parts = append(parts, fmt.Sprintf("%v %d", Fault(f), n))
	}
	return strings.Join(parts, ", ")
}
