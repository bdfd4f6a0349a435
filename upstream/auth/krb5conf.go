package auth

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/jcmturner/gokrb5/v8/config"
	"github.com/offset-sidecar/offset-sidecar/internal/dns"
	"github.com/offset-sidecar/offset-sidecar/internal/input"
)

const maxIncludeDepth = 4

// krb5Conf is the part of krb5.conf that says where the KDCs are. gokrb5's own parser follows no includes, and fails on
// valid files, such as those with dns_canonicalize_hostname = fallback or a nested block in a realm.
type krb5Conf struct {
	path     string
	defaults map[string]string   // [libdefaults]
	domains  map[string]string   // [domain_realm]
	kdcs     map[string][]string // HOST:PORT by realm
}

// defaultKrb5Conf returns krb5.conf if that exists beside the properties file, and otherwise /etc/krb5.conf.
func (c *clientConfig) defaultKrb5Conf() string {
	if _, err := os.Stat(c.resolvePath("krb5.conf")); err == nil {
		return "krb5.conf"
	}
	return "/etc/krb5.conf"
}

// loadKrb5Conf reads the files in KRB5_CONFIG, or else the default one.
func (c *clientConfig) loadKrb5Conf() (*krb5Conf, error) {
	conf := &krb5Conf{
		path:     cmp.Or(os.Getenv("KRB5_CONFIG"), c.resolvePath(c.defaultKrb5Conf())),
		defaults: map[string]string{}, domains: map[string]string{}, kdcs: map[string][]string{},
	}
	found := false
	for _, file := range filepath.SplitList(conf.path) {
		file, _ = filepath.Abs(file)
		if err := conf.read(c, file, 0); err == nil {
			found = true
			c.recordPath(file)
		} else if !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	if !found {
		return nil, fmt.Errorf("GSSAPI needs a Kerberos configuration, and %s does not exist: "+
			"put krb5.conf beside the properties file, or set KRB5_CONFIG", conf.path)
	}
	return conf, nil
}

// read adds the settings of a file. As in MIT Kerberos, the first value of a setting wins.
func (k *krb5Conf) read(c *clientConfig, path string, depth int) error {
	text, err := c.readFile(path)
	if err != nil {
		return err
	}
	var section string
	var blocks []string // the names of the open braces
	lines := strings.NewReplacer("\r", "\n", "{", "{\n", "}", "\n}\n").Replace(input.Decode(text))
	for line := range strings.Lines(lines) {
		line = strings.TrimSpace(line[:strings.IndexAny(line+"#", "#;")])
		key, value, _ := strings.Cut(line, "=")
		key, value = strings.TrimSpace(key), strings.Trim(value, " \t\"*")
		switch words := strings.Fields(line); {
		case len(words) == 2 && (words[0] == "include" || words[0] == "includedir") && depth < maxIncludeDepth:
			files := words[1:]
			if words[0] == "includedir" {
				files, _ = filepath.Glob(filepath.Join(words[1], "*"))
				files = slices.DeleteFunc(files, func(f string) bool {
					return cmp.Or(filepath.Ext(f), ".conf") != ".conf"
				})
			}
			for _, file := range files {
				_ = k.read(c, file, depth+1) // included files are often missing in a container
			}
		case strings.HasPrefix(line, "["):
			section, blocks = strings.Trim(line, "[]*"), nil
		case strings.HasSuffix(line, "{"):
			blocks = append(blocks, key)
		case line == "}":
			blocks = blocks[:max(len(blocks)-1, 0)]
		case value == "":
		case section == "libdefaults" && len(blocks) == 0:
			k.defaults[key] = cmp.Or(k.defaults[key], value)
		case section == "domain_realm":
			key = strings.ToLower(key)
			k.domains[key] = cmp.Or(k.domains[key], value)
		case section == "realms" && len(blocks) == 1 && key == "kdc":
			for addr := range strings.FieldsSeq(value) {
				if _, _, err := net.SplitHostPort(addr); err != nil {
					addr = net.JoinHostPort(strings.Trim(addr, "[]"), "88")
				}
				k.kdcs[blocks[0]] = append(k.kdcs[blocks[0]], addr)
			}
		}
	}
	return nil
}

// usesDNS reports whether a realm without a kdc is looked up in SRV records.
func (k *krb5Conf) usesDNS() bool {
	return !slices.Contains([]string{"false", "no", "n", "off", "0"}, strings.ToLower(k.defaults["dns_lookup_kdc"]))
}

func (k *krb5Conf) describeKDC(realm string) string {
	return fmt.Sprintf("the KDC of %s at %s", realm, cmp.Or(strings.Join(k.kdcs[realm], ", "), "its DNS SRV records"))
}

// forClient returns the configuration for one gokrb5 client, which modifies it.
func (k *krb5Conf) forClient(keyTypes []int32) *config.Config {
	conf := config.New()
	conf.DomainRealm = k.domains
	for realm, kdcs := range k.kdcs {
		conf.Realms = append(conf.Realms, config.Realm{Realm: realm, KDC: slices.Clone(kdcs)})
	}
	conf.LibDefaults.DNSLookupKDC = k.usesDNS()
	conf.LibDefaults.DefaultTktEnctypeIDs, conf.LibDefaults.DefaultTGSEnctypeIDs = keyTypes, aesTypes
	if limit, err := strconv.Atoi(k.defaults["udp_preference_limit"]); err == nil {
		conf.LibDefaults.UDPPreferenceLimit = limit
	}
	return conf
}

// resolveKDCs replaces the names of a realm's KDCs with their addresses, which gokrb5 would look up for each message.
func resolveKDCs(ctx context.Context, conf *config.Config, realm string) {
	for i, r := range conf.Realms {
		if r.Realm == realm {
			conf.Realms[i].KDC = dns.System.LookupAll(ctx, r.KDC)
		}
	}
}
