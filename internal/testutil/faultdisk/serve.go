package faultdisk

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Variable is the environment variable whose value comes from Remote.Setup and goes to Serve.
const Variable = "FAULTDISK"

// setup is what a starting process needs.
type setup struct {
	Dir     string
	Control string // HOST:PORT
	Faults  faults
}

// Serve returns the real file system with the faults in value, which is from Remote.Setup. It
// serves that Remote until the Closer is closed.
func Serve(value string) (vfs.FS, io.Closer, error) {
	var s setup
	if err := json.Unmarshal([]byte(value), &s); err != nil {
		return nil, nil, fmt.Errorf("invalid value of %s: %w", Variable, err)
	}
	d, err := newDisk(s.Dir)
	if err != nil {
		return nil, nil, err
	}
	if err := d.set(s.Faults); err != nil {
		return nil, nil, err
	}
	listener, err := net.Listen("tcp", s.Control)
	if err != nil {
		return nil, nil, fmt.Errorf("listen for disk faults: %w", err)
	}
	go func() { _ = http.Serve(listener, d) }() // returns when the listener closes
	return d.fs(), listener, nil
}

// ServeHTTP replaces the faults with those in the request, and responds with the Stats.
func (d *disk) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var f faults
	err := json.NewDecoder(r.Body).Decode(&f)
	if err == nil {
		err = d.set(f)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	_ = json.NewEncoder(w).Encode(d.stats()) // the Remote reports a broken connection
}
