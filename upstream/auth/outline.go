package auth

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/internal/input"
)

// Outline describes a properties file that is meant for another machine, such as a pod, and what it needs there.
type Outline struct {
	// Protocol, Mechanism and User are empty if the file lacks them, and Unknown if only that machine has their values.
	Protocol, Mechanism, User string

	// MayHaveCredentials is false if the file is known to have neither a SASL login nor a client certificate.
	MayHaveCredentials bool

	Variables []string // the names of environment variables
	Files     []File
}

// File is a file or directory that a property names.
type File struct {
	Property   string
	Path       string // resolved against the directory of the properties file, or Unknown
	IsRelative bool   // whether the property has a relative path, so that the file travels with the properties file
	IsToken    bool   // whether it is first read at a login, and so need not exist at startup
}

// Unknown stands for a value that only the other machine has.
const Unknown = "UNKNOWN_VALUE"

var (
	securityProperty = regexp.MustCompile(`^(security|sasl|ssl|https|enable\.ssl)\.`)
	storeProperty    = regexp.MustCompile(`(?i)((store|ca|certificate|key)\.location|keytab)$`)
	tokenProperty    = regexp.MustCompile(`(token|assertion)\.(location|file)$`)
)

// ReadOutline reads a properties file without opening the files that it names, and checks what can be checked without
// them. lookupEnv returns the value of a variable on the other machine, or Unknown, and whether it is known to be set.
func ReadOutline(path string, lookupEnv func(name string) (value string, isSet bool)) (*Outline, error) {
	text, err := input.Settings.ReadFile(path)
	if err != nil {
		return nil, err
	}
	values, err := parseProperties(text)
	if err != nil {
		return nil, err
	}

	config := &clientConfig{values: values, dir: filepath.Dir(path), digest: sha256.New(), isOutline: true}
	o := &outliner{config: config, lookupEnv: lookupEnv}
	config.lookupEnv = o.readHandlerVariable
	if err := o.readProperty("security.protocol"); err != nil {
		return nil, err
	}
	o.Protocol = strings.ToUpper(o.config.get("security.protocol"))
	if o.Protocol != Unknown {
		if err := config.checkProtocol(o.Protocol); err != nil {
			return nil, err
		}
	}

	for _, key := range slices.Sorted(maps.Keys(values)) {
		if err := o.readProperty(key); err != nil {
			return nil, err
		}
	}
	if strings.HasPrefix(o.Protocol, "SASL_") {
		if err := o.readLogin(); err != nil {
			return nil, err
		}
	}
	hasKey := o.config.get("ssl.keystore.location", "ssl.keystore.key", "ssl.key.location", "ssl.key.pem") != ""
	o.MayHaveCredentials = o.MayUseSASL() || (o.MayUseTLS() && hasKey)
	return &o.Outline, nil
}

// MayUseTLS reports whether the protocol uses TLS, or is unknown.
func (o *Outline) MayUseTLS() bool {
	return o.Protocol == Unknown || strings.HasSuffix(o.Protocol, "SSL")
}

// MayUseSASL reports whether the protocol uses SASL, or is unknown.
func (o *Outline) MayUseSASL() bool {
	return o.Protocol == Unknown || strings.HasPrefix(o.Protocol, "SASL_")
}

// outliner builds an Outline.
type outliner struct {
	Outline
	config    *clientConfig
	lookupEnv func(name string) (value string, isSet bool)
}

// readProperty records what a property needs, if the protocol uses it, and replaces the variables in its value.
func (o *outliner) readProperty(key string) error {
	isUnusedTLS := strings.HasPrefix(key, "ssl.") && !o.MayUseTLS()
	isUnusedSASL := strings.HasPrefix(key, "sasl.") && !o.MayUseSASL()
	if !securityProperty.MatchString(key) || isUnusedTLS || isUnusedSASL {
		return nil
	}

	value := o.config.values[key]
	for _, variable := range variablePattern.FindAllStringSubmatch(value, -1) {
		expanded, err := o.readVariable(key, variable)
		if err != nil {
			return fmt.Errorf("%s: %s: %w", key, variable[0], err)
		}
		value = strings.Replace(value, variable[0], expanded, 1)
	}
	o.config.values[key] = value
	o.addIfFile(key, strings.TrimSpace(value))
	return nil
}

// usualProviders are the classes of the providers that most files name as Kafka's documentation does.
var usualProviders = map[string]string{
	"env": "EnvVarConfigProvider", "file": "FileConfigProvider", "dir": "DirectoryConfigProvider",
}

// readVariable records a match of variablePattern, and returns its value.
func (o *outliner) readVariable(property string, variable []string) (string, error) {
	provider := variable[1]
	path, key := variable[3], variable[4]
	switch class := o.config.providerClass(provider); simpleName(class) {
	case "EnvVarConfigProvider":
		if !slices.Contains(o.Variables, key) {
			o.Variables = append(o.Variables, key)
		}
		value, _ := o.lookupEnv(key)
		return value, nil
	case "FileConfigProvider":
		o.addFile(File{Property: property, Path: path})
		return Unknown, nil
	case "DirectoryConfigProvider":
		o.addFile(File{Property: property, Path: filepath.Join(path, key)})
		return Unknown, nil
	case "":
		if usual := usualProviders[provider]; usual != "" {
			return "", fmt.Errorf("its provider is not declared: add the lines config.providers=%s and "+
				"config.providers.%[1]s.class=org.apache.kafka.common.config.provider.%s", provider, usual)
		}
		return variable[0], nil
	default:
		return "", unsupportedProvider(provider, class)
	}
}

// readLogin records the SASL mechanism, the user, and the files that sasl.jaas.config names.
func (o *outliner) readLogin() error {
	_, jaas, err := parseJAAS(o.config.getUntrimmed("sasl.jaas.config"))
	if err != nil {
		return fmt.Errorf("sasl.jaas.config: %w", err)
	}
	for _, option := range slices.Sorted(maps.Keys(jaas)) {
		o.addIfFile(option, jaas[option])
	}
	o.User = cmp.Or(jaas["username"], o.config.get("sasl.username"))
	if strings.Contains(o.User, Unknown) {
		o.User = Unknown
	}

	if strings.Contains(o.config.get("sasl.mechanism", "sasl.mechanisms"), Unknown) {
		o.Mechanism = Unknown
		return nil
	}
	o.Mechanism, err = o.config.mechanismName(jaas)
	if err != nil {
		return err
	}
	if len(jaas) == 0 && strings.Contains(o.config.get("sasl.jaas.config"), Unknown) && o.Mechanism != "AWS_MSK_IAM" {
		jaas = map[string]string{}
		for _, option := range requiredOptions {
			jaas[option] = Unknown
		}
	}

	// A class that only the other machine knows may well be supported.
	known := *o.config
	known.values = maps.Clone(known.values)
	maps.DeleteFunc(known.values, func(_, value string) bool { return strings.Contains(value, Unknown) })
	if err := known.rejectCustomLogin(o.Mechanism); err != nil {
		return err
	}
	return o.checkMechanism(jaas)
}

// requiredOptions are what an unknown sasl.jaas.config is assumed to have.
var requiredOptions = []string{
	"username", "password", "keyTab", "principal", "clientId", "clientSecret",
	"oauth.token.endpoint.uri", "oauth.client.id", "oauth.client.secret",
}

// azureTokenFile is where the webhook of Azure's workload identity mounts a pod's token.
const azureTokenFile = "/var/run/secrets/azure/tokens/azure-identity-token"

// checkMechanism runs the checks of [clientConfig.loadSASL] that need no other file.
func (o *outliner) checkMechanism(jaas map[string]string) error {
	c := o.config
	switch {
	case o.Mechanism == "AWS_MSK_IAM":
		return loadMSK(new(credentials), jaas)
	case o.Mechanism == "GSSAPI":
		o.addFile(File{Property: "the Kerberos configuration", Path: c.defaultKrb5Conf()})
		_, _, err := c.kerberosIdentity(jaas)
		return err
	case o.Mechanism != "OAUTHBEARER":
		return c.loadPassword(new(credentials), o.Mechanism, jaas)
	case c.loginHandler() == azureHandler:
		o.addFile(File{Property: azureHandler, Path: azureTokenFile, IsToken: true})
		return nil
	case c.loginHandler() == Unknown:
		return nil
	case c.get(endpointKey) == Unknown:
		// It may be a token file, which needs no other setting.
		return nil
	}

	if strings.Contains(c.get("sasl.oauthbearer.extensions"), Unknown) {
		delete(c.values, "sasl.oauthbearer.extensions")
	}
	return c.loadOAuth(new(credentials), jaas)
}

// readHandlerVariable records a variable that a login handler reads by itself, if the other machine has it.
func (o *outliner) readHandlerVariable(name string) (value string, isSet bool) {
	value, isSet = o.lookupEnv(name)
	if isSet && !slices.Contains(o.Variables, name) {
		o.Variables = append(o.Variables, name)
		o.addIfFile(strings.ToLower(strings.ReplaceAll(name, "_", ".")), value)
	}
	return value, isSet
}

// addIfFile records the value of a property or JAAS option if it is a path.
func (o *outliner) addIfFile(key, value string) {
	path, isURL := strings.CutPrefix(value, "file:")
	isTokenURL := isURL && key == endpointKey
	switch {
	case path == "" || path == "probe":
	case storeProperty.MatchString(key) && key != "useKeyTab":
		o.addFile(File{Property: key, Path: path})
	case tokenProperty.MatchString(key) || isTokenURL:
		o.addFile(File{Property: key, Path: path, IsToken: true})
	}
}

func (o *outliner) addFile(file File) {
	if strings.Contains(file.Path, Unknown) {
		file.Path = Unknown
	} else {
		file.IsRelative = !filepath.IsAbs(file.Path)
		file.Path = filepath.Clean(o.config.resolvePath(file.Path))
	}
	o.Files = append(o.Files, file)
}
