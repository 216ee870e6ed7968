package consume

import (
	"errors"
	"log/slog"
	"os"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/recordfilter"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
)

// selection says which records to print, and how to decode them. The zero value prints all records
// as they are stored.
type selection struct {
	filter  *recordfilter.Filter    // nil: no conditions
	decoder *schemaregistry.Decoder // nil: no flag for schemas
}

// selectionFlags adds the flags of the filters and the schemas. The returned function sets to after
// they are parsed.
func selectionFlags(cmd *cobra.Command, to *selection) (read func() error) {
	var spec recordfilter.Spec
	flags := cmd.Flags()
	key := flags.String("key", "", "print only records with this `KEY`")
	flags.StringArrayVar(&spec.Headers, "header", nil, "print only records with the header `NAME[=VALUE]`; may be repeated")
	flags.StringVar(&spec.Text, "text", "", "print only records that contain `TEXT`")
	flags.StringArrayVar(&spec.Fields, "field", nil, "print only records whose JSON value has `PATH=VALUE`, or a field that is <, <=, > or >= a number or time; may be repeated")
	flags.BoolVar(&spec.IgnoreCase, "ignore-case", false, "ignore case in --key, --header, --text and --field")

	loadKeyFile, loadValueFile := schemaFileFlags(cmd, "key"), schemaFileFlags(cmd, "value")
	rawKeys := flags.Bool("raw-keys", false, "never decode keys, because they have no schema, like those of Kafka's LongSerializer")
	var registry cmdutil.SchemaRegistry
	registry.AddFlags(flags, cmdutil.ToDecode)
	return func() (err error) {
		if flags.Changed("key") {
			spec.Key = key
		}
		if flags.Changed("text") && spec.Text == "" {
			return errors.New("--text: a text is required")
		}
		if spec.IgnoreCase && spec.Empty() {
			return errors.New("--ignore-case has no effect without --key, --header, --text or --field")
		}

		if err := cmdutil.ExclusiveFlags(cmd, "raw-keys", "key-schema-file"); err != nil {
			return err
		}

		keyFile, keyErr := loadKeyFile()
		valueFile, valueErr := loadValueFile()
		if err := errors.Join(keyErr, valueErr); err != nil {
			return err
		}
		if !flags.Changed(cmdutil.SchemaRegistryFlag) {
			registry.URL = os.Getenv(config.ConsumeSchemaRegistryEnv)
		}
		guard := cmdutil.NewGuard(slog.New(slog.DiscardHandler)) // the record's error names the panic
		to.decoder, err = registry.Open(memlimit.Plan{}, guard, func(flag string) string {
			if !flags.Changed(flag) {
				return config.ConsumeSchemaRegistryEnv
			}
			return "--" + flag
		})
		if err != nil {
			return err
		}
		to.decoder = schemaregistry.WithFiles(to.decoder, keyFile, valueFile, guard)
		if *rawKeys {
			to.decoder = to.decoder.WithRawKeys()
		}

		if !spec.Empty() {
			to.filter, err = recordfilter.New(spec, to.decoder)
		}
		return err
	}
}
