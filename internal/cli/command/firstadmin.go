package command

import (
	"fmt"

	"github.com/spf13/pflag"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/security"
)

// firstAdminOptions are the flags of serve that give a new cluster its first user.
type firstAdminOptions struct {
	broker.FirstAdmin
	passwordFile string
}

func (o *firstAdminOptions) addFlags(flags *pflag.FlagSet) {
	flags.StringVar(&o.Name, "bootstrap-user", "", "`NAME` of a super user that is created if the cluster never had a user; a new cluster then enforces ACLs")
	flags.StringVar(&o.passwordFile, "bootstrap-password-file", "", "`FILE` with the password of --bootstrap-user")
}

// load validates the flags and reads the password. An empty value is an error, since it often comes
// from an unset shell variable and would leave the cluster open.
func (o *firstAdminOptions) load(cfg *config.Config) (err error) {
	if !cfg.IsSet("bootstrap-user") && !cfg.IsSet("bootstrap-password-file") {
		return nil
	}
	if !cfg.IsSet("bootstrap-user") || !cfg.IsSet("bootstrap-password-file") {
		return fmt.Errorf("%s and %s must be given together", cfg.Source("bootstrap-user"), cfg.Source("bootstrap-password-file"))
	}
	if err := security.CheckUserName(o.Name); err != nil {
		return fmt.Errorf("%s: %w", cfg.Source("bootstrap-user"), err)
	}
	if o.Password, err = readPasswordFile(o.passwordFile); err != nil {
		return fmt.Errorf("%s: %w", cfg.Source("bootstrap-password-file"), err)
	}
	return nil
}
