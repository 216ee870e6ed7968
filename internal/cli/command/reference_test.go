package command

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/testutil/docgen"
)

const referenceDir = "../../../docs/reference/"

func TestReferenceSettings(t *testing.T) {
	const page = referenceDir + "settings.md"
	// compat.SettingLimits reads the third column of these tables.
	brokers := docgen.Header("Broker setting", "Default", "Valid values", "Dynamic", "Description")
	for _, s := range settings.Supported() {
		dynamic := "no"
		if s.Dynamic {
			dynamic = "yes"
		}
		brokers += docgen.Row(docgen.Code(s.Name), docgen.Code(s.Default), s.Allowed(), dynamic, s.Help)
	}
	topics := docgen.Header("Topic setting", "Overrides", "Valid values")
	keys := docgen.Header("Topic setting", "Default", "Valid values", "Description")
	for _, s := range settings.Topics() {
		if strings.HasPrefix(s.Name, settings.KeyPrefix) {
			keys += docgen.Row(docgen.Code(s.Name), docgen.Code(s.Default), s.Allowed(), s.Help)
		} else if s.Effective() && s.Fallback == "" {
			topics += docgen.Row(docgen.Code(s.Name), "", s.Help)
		} else if s.Effective() {
			topics += docgen.Row(docgen.Code(s.Name), docgen.Code(s.Fallback), s.Allowed())
		}
	}
	groups := docgen.Header("Group config", "Default", "Description")
	for _, s := range settings.Groups() {
		switch {
		case s.Fallback == "":
			groups += docgen.Row(docgen.Code(s.Name), docgen.Code(s.Default), s.Help+" Valid values: "+s.Allowed()+".")
		case s.Effective():
			groups += docgen.Row(docgen.Code(s.Name), docgen.Code(s.Fallback), s.Help)
		default:
			groups += docgen.Row(docgen.Code(s.Name), docgen.Code(s.Fallback), "No effect: "+s.Help+".")
		}
	}
	docgen.Check(t, page, "brokers", brokers)
	docgen.Check(t, page, "topics", topics)
	docgen.Check(t, page, "keys", keys)
	docgen.Check(t, page, "groups", groups)
	docgen.Check(t, page, "harmless", settingsWithoutEffect(true))
	docgen.Check(t, page, "unsupported", settingsWithoutEffect(false))
}

// settingsWithoutEffect lists the harmless or the unsupported settings by their reason.
func settingsWithoutEffect(harmless bool) string {
	names := map[string][]string{}
	for _, s := range slices.Concat(settings.Brokers(), settings.Topics()) {
		reason := docgen.Sentence(s.Help)
		if !s.Effective() && s.Harmless() == harmless && !slices.Contains(names[reason], s.Name) {
			names[reason] = append(names[reason], s.Name)
		}
	}
	table := docgen.Header("Reason", "Settings")
	for _, reason := range slices.Sorted(maps.Keys(names)) {
		table += docgen.Row(reason, strings.Join(names[reason], ", "))
	}
	return table
}

func TestReferenceCommands(t *testing.T) {
	const page = referenceDir + "commands.md"
	t.Setenv(config.BootstrapEnv, "")
	shared := &cobra.Command{}
	cmdutil.ClientFlags(shared)
	cmdutil.JSONFlag(shared, new(bool), cmdutil.JSONUsage)
	cmdutil.YesFlag(shared, new(bool))
	index, sections := docgen.Header("Command", "Purpose"), ""
	for _, cmd := range rootCommand(nil).Commands() {
		if cmd.Hidden {
			continue
		}
		index += docgen.Row(fmt.Sprintf("[`%s`](#oncemq-%[1]s)", cmd.Name()), cmd.Short)
		sections += commandSection(cmd, "##", shared.Flags())
	}
	docgen.Check(t, page, "index", index)
	docgen.Check(t, page, "shared flags", flagTable(shared.Flags(), &pflag.FlagSet{}))
	docgen.Check(t, page, "commands", sections)
}

// commandSection returns the help of a command and its subcommands, without the parts that the
// reference has elsewhere.
func commandSection(cmd *cobra.Command, heading string, shared *pflag.FlagSet) string {
	elsewhere := strings.NewReplacer(cmdutil.ClientHelp, "", settings.Help(), "  (see docs/reference/settings.md)")
	help := strings.TrimSpace(elsewhere.Replace(cmp.Or(cmd.Long, cmd.Short)))
	if !cmd.HasSubCommands() {
		help = cmd.UseLine() + "\n\n" + help
	}
	if cmd.Example != "" {
		help += "\n\nExamples\n" + cmd.Example
	}
	section := fmt.Sprintf("\n%s `%s`\n\n```text\n%s\n```\n", heading, cmd.CommandPath(), help) + flagTable(cmd.Flags(), shared)
	for _, sub := range cmd.Commands() {
		section += commandSection(sub, heading+"#", shared)
	}
	return section
}

// flagTable describes flags, and only names those that are the same in shared.
func flagTable(flags, shared *pflag.FlagSet) (table string) {
	var named []string
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Hidden {
			return
		}
		if same := shared.Lookup(f.Name); same != nil && same.Usage == f.Usage {
			named = append(named, "--"+f.Name)
			return
		}
		var one pflag.FlagSet
		one.AddFlag(f)
		name, usage, _ := strings.Cut(strings.TrimSpace(one.FlagUsages()), "   ")
		table += docgen.Row(docgen.Code(name), usage)
	})
	if table != "" {
		table = "\n" + docgen.Header("Flag", "Description") + table
	}
	if named != nil {
		table += "\nShared flags: " + docgen.Code(named...) + "\n"
	}
	return table
}
