//go:build linux

// Command barewal is the least that a broker with a write-ahead log must do: it checks each produced
// batch, and responds after one synchronous write for all waiting requests. It has no Raft,
// deduplication, segments or checkpoints, and cannot be read from. `make bench` uses it to show what
// latency the machine permits.
//
// With --followers, it also sends the batches to up to two processes that run with --follow, and
// responds when it and one of them have written them. That is the least that a cluster must do.
//
// It prints its address on loopback, and reports that every topic exists.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"strings"

	"github.com/oncemq/oncemq/test/internal/runner"
)

type config struct {
	file       string
	partitions int
	follow     bool
	followers  []string
}

func parseFlags(args []string) (cfg config, err error) {
	flags := flag.NewFlagSet("bench/barewal", flag.ContinueOnError)
	flags.StringVar(&cfg.file, "file", "", "log file to create (required)")
	flags.IntVar(&cfg.partitions, "partitions", 1, "partitions of every topic, 1 to 100000")
	flags.BoolVar(&cfg.follow, "follow", false, "serve a leader instead of Kafka clients")
	flags.Func("followers", "addresses of one or two followers, separated by a comma", func(list string) error {
		if cfg.followers = strings.Split(list, ","); len(cfg.followers) > 2 {
			return errors.New("must be at most two")
		}
		return nil
	})
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}
	if cfg.file == "" || cfg.partitions < 1 || cfg.partitions > 100_000 {
		return cfg, errors.New("--file is required, and --partitions must be 1 to 100000")
	}
	return cfg, nil
}

func main() { runner.Main("bench/barewal", parseFlags, run) }

func run(ctx context.Context, cfg config, out io.Writer) error {
	followers, err := dialFollowers(cfg.followers)
	if err != nil {
		return err
	}
	defer func() { _ = followers.close() }() // no response depends on them any more
	log, err := createLog(cfg.file, followers)
	if err != nil {
		return err
	}
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return errors.Join(err, log.file.Close())
	}
	context.AfterFunc(ctx, func() { _ = listener.Close() })
	s := &server{log: log, addr: listener.Addr().(*net.TCPAddr), partitions: cfg.partitions}
	serve := s.serve
	if cfg.follow {
		serve = s.follow
	}
	fmt.Fprintln(out, s.addr)
	for {
		conn, err := listener.Accept()
		if ctx.Err() != nil {
			return log.file.Close()
		} else if err != nil {
			return err
		}
		go func() {
			if err := errors.Join(serve(conn), conn.Close()); err != nil {
				fmt.Fprintln(os.Stderr, "bench/barewal:", err)
			}
		}()
	}
}
