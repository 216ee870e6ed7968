package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strings"
)

// command returns a command line of oncemq, which sees only this run's profiles.
func (w *world) command(args ...string) []string {
	return slices.Concat([]string{"env", "XDG_CONFIG_HOME=" + w.path("config"), w.binary}, args)
}

// oncemq runs a command that must succeed.
func (w *world) oncemq(ctx context.Context, args ...string) error {
	_, err := output(ctx, w.command(args...)...)
	return err
}

// oncemqAll runs commands until one fails.
func (w *world) oncemqAll(ctx context.Context, commands ...[]string) error {
	for _, args := range commands {
		if err := w.oncemq(ctx, args...); err != nil {
			return err
		}
	}
	return nil
}

// oncemqJSON runs a command with --json, and returns the objects that it has printed.
func oncemqJSON[T any](ctx context.Context, w *world, args ...string) ([]T, error) {
	printed, err := output(ctx, append(w.command(args...), "--json")...)
	if err != nil {
		return nil, err
	}

	var objects []T
	for line := range bytes.Lines(printed) {
		var object T
		if err := json.Unmarshal(line, &object); err != nil {
			return nil, fmt.Errorf("oncemq %s: %w: %s", strings.Join(args, " "), err, line)
		}
		objects = append(objects, object)
	}
	return objects, nil
}

// oncemqObject is oncemqJSON for a command that prints one object.
func oncemqObject[T any](ctx context.Context, w *world, args ...string) (object T, err error) {
	objects, err := oncemqJSON[T](ctx, w, args...)
	if err != nil {
		return object, err
	}
	if len(objects) != 1 {
		return object, fmt.Errorf("oncemq %s has printed %d objects, want 1", strings.Join(args, " "), len(objects))
	}
	return objects[0], nil
}

// output runs a program to its end, and returns its standard output.
func output(ctx context.Context, command ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()

	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Stderr = &stderr
	stdout, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w\n%.4000s%s", strings.Join(command, " "), err, stdout, &stderr)
	}
	return stdout, nil
}
