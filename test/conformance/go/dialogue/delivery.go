package dialogue

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
)

// pacedInterval separates the sends of the option paced, so that each has its own batch and deadline.
const pacedInterval = 300 * time.Millisecond

// Delivery is the arguments of a deliver command.
type Delivery struct {
	Topic   string
	IDs     []string
	options []string
}

// ParseDelivery reads the arguments of a deliver command.
func ParseDelivery(args []string) Delivery {
	return Delivery{Topic: args[0], IDs: strings.Split(args[1], ","), options: args[2:]}
}

// Has reports whether the command has an option.
func (d Delivery) Has(option string) bool { return slices.Contains(d.options, option) }

// Properties returns the options of the form NAME=VALUE.
func (d Delivery) Properties() map[string]string {
	properties := make(map[string]string)
	for _, option := range d.options {
		if name, value, ok := strings.Cut(option, "="); ok {
			properties[name] = value
		}
	}
	return properties
}

// RecordKey returns the record key of a payment, which may be nil.
func (d Delivery) RecordKey(id string) []byte {
	if d.Has("no-record-key") {
		return nil
	}
	return []byte(id)
}

// Run calls send for each payment, at the pace of the options, and returns the IDs of those whose
// sends have succeeded. send must wait for the result, and be safe for concurrent use.
func (d Delivery) Run(send func(id string) error) (acknowledged []string) {
	errs := make([]error, len(d.IDs))
	var sends sync.WaitGroup
	for i, id := range d.IDs {
		sends.Go(func() { errs[i] = send(id) })
		switch {
		case d.Has("serial"):
			sends.Wait()
		case d.Has("paced"):
			<-time.After(pacedInterval)
		}
	}
	sends.Wait()

	for i, id := range d.IDs {
		if errs[i] != nil {
			fmt.Fprintln(os.Stderr, id, errs[i])
			continue
		}
		acknowledged = append(acknowledged, id)
	}
	return acknowledged
}
