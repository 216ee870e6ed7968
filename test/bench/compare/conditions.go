//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"time"
)

// conditions describes how a row was measured. It holds no paths, because it is published.
type conditions struct {
	Date    string `json:"date"`
	Build   string `json:"build"`
	Machine string `json:"machine"`
	Flags   string `json:"flags"`
}

func currentConditions(ctx context.Context, cfg config, dir string) conditions {
	// output returns the first line that a command prints.
	output := func(name string, args ...string) string {
		text, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
		if err != nil {
			return "unknown"
		}
		line, _, _ := strings.Cut(string(text), "\n")
		return line
	}
	c := conditions{
		Date:  time.Now().UTC().Format(time.DateOnly),
		Build: "commit " + output("git", "rev-parse", "--short", "HEAD"),
		Flags: fmt.Sprintf("--rounds %d --duration %v --warmup %v", cfg.rounds, cfg.duration, cfg.warmup),
	}
	if rate := cfg.maintenance.rate; rate != defaultPaymentRate {
		c.Flags += fmt.Sprint(" --payment-rate ", rate)
	}
	if size := cfg.maintenance.topicMiB; size != defaultTopicMiB {
		c.Flags += fmt.Sprint(" --size ", size)
	}
	if cfg.binary != "" {
		c.Build = output(cfg.binary, "--version")
	}
	model := "unknown"
	info, _ := os.ReadFile("/proc/cpuinfo") // only some architectures name the model
	if m := regexp.MustCompile(`model name\s*: (.*)`).FindSubmatch(info); m != nil {
		model = string(m[1])
	}
	var system syscall.Sysinfo_t
	_ = syscall.Sysinfo(&system) // fails only for a bad pointer
	c.Machine = fmt.Sprintf("%d CPUs (%s), %.0f GiB of memory, %s, Linux %s, %s, %s",
		runtime.NumCPU(), model, float64(system.Totalram)*float64(system.Unit)/(1<<30),
		output("findmnt", "--noheadings", "--output", "FSTYPE", "--target", dir), output("uname", "-r"),
		runtime.Version(), output("java", "--version"))
	return c
}
