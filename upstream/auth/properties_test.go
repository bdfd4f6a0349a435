package auth

import (
	"maps"
	"strings"
	"testing"
)

// The expected values are what java.util.Properties returns.
func TestPropertiesAreReadAsInJava(t *testing.T) {
	for text, want := range map[string]map[string]string{
		"a=1\r\nb : 2\rc 3\n\n  # no\n!=no\n": {"a": "1", "b": "2", "c": "3"},
		"a=1 \\\r\n  2\\\r\t3\\\\\nb=4 ":      {"a": `1 23\`, "b": "4 "},
		"a==b=\nc\\=\\ d=e\n\\#f=\\g\\t\\:":   {"a": "=b=", "c= d": "e", "#f": "g\t:"},
		"a=grün\nb=gr\\u00fcn \\ud83d\\uDE00": {"a": "grün", "b": "grün 😀"},
		"\ufeffa=grün\n# Stra\xdfe\nb=ü":      {"a": "grün", "b": "ü"}, // Java would read Latin-1
		"\xff\xfea\x00=\x00\xfc\x00\n\x00":    {"a": "ü"},              // UTF-16, as PowerShell writes
		"a=1\\":                               {"a": "1"},
		"a":                                   {"a": ""},
	} {
		got, err := parseProperties([]byte(text))
		if err != nil || !maps.Equal(got, want) {
			t.Errorf("%q: got %q, want %q (%v)", text, got, want, err)
		}
	}
	for _, text := range []string{`a=\u12`, `a=\u12x4`, `a=\u-123`, "a=gr\xfcn", "a\x00=\x001\x00"} {
		if _, err := parseProperties([]byte(text)); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}

// Input with a module and a final semicolon parses as in org.apache.kafka.common.security.JaasContext, which rejects
// the other cases.
func TestJAASIsReadAsInJava(t *testing.T) {
	for text, want := range map[string]string{
		`x.Module required a="1" b='2' c=3;`:                     "x.Module a:1 b:2 c:3",
		`x.Module /* a="0" */ required a = "a\$b\tc\\d\"e\101";`: "x.Module a:a$b\tc\\d\"eA",
		"x.Module required // a=0;\n a='\"\\477'; // end":        "x.Module a:\"'7",
		`x.Module required a=ü-{}\n;`:                            `x.Module a:ü-{}\n`,
		"x.Module required a=1/ 2\n;":                            "x.Module a:1",
		`x.Module required;`:                                     "x.Module",
		`x.Module required a="1" b=aGk/Cg==`:                     "x.Module a:1 b:aGk/Cg==",
		`a=http://b/c;`:                                          " a:http://b/c",
		`KafkaClient { x.Module required a="1"; };`:              "x.Module a:1",
		``:                             "",
		`x.Module required a=;`:        "refused",
		`x.Module required a="1"2";`:   "refused",
		`x.Module required a="1"2"3";`: "refused",
		`x.Module required a="1`:       "refused",
		`x.Module required a="1"; y.Module required a="2";`: "refused",
	} {
		module, options, err := parseJAAS(text)
		got := module
		for _, name := range []string{"a", "b", "c"} {
			if value, set := options[name]; set {
				got += " " + name + ":" + value
			}
		}
		if err != nil {
			got = "refused"
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}

// Any quoted value survives parsing unchanged, and errors never reveal the input.
func FuzzJAAS(f *testing.F) {
	f.Add(`x.Module required a="1" b='\101' /* c */ c=3;`, "a$b\tc")
	f.Add("x / c\n required = \"", `\"`)
	f.Fuzz(func(t *testing.T, text, value string) {
		if _, _, err := parseJAAS(text); err != nil && err != errJAAS {
			t.Fatal(err)
		}
		escaped := strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`, "\r", `\r`).Replace(value)
		if _, options, err := parseJAAS(`x.Module required a="` + escaped + `";`); err != nil || options["a"] != value {
			t.Fatalf("%q is %q (%v)", value, options["a"], err)
		}
	})
}

func FuzzProperties(f *testing.F) {
	f.Add([]byte("a=1\\\r\n 2\n#b\nc : \\u00fc\xfc"), "gr\\ün =:\t")
	f.Fuzz(func(t *testing.T, file []byte, value string) {
		_, _ = parseProperties(file)
		value = strings.ReplaceAll(strings.ToValidUTF8(value, ""), "\x00", "")
		escaped := strings.NewReplacer(
			`\`,
			`\\`,
			" ",
			`\ `,
			"=",
			`\=`,
			":",
			`\:`,
			"#",
			`\#`,
			"!",
			`\!`,
			"\t",
			`\t`,
			"\f",
			`\f`,
			"\n",
			`\n`,
			"\r",
			`\r`,
		).Replace(value)
		got, err := parseProperties([]byte("first=\n" + escaped + "=" + escaped))
		if err != nil || value != "" && value != "first" && got[value] != value {
			t.Fatalf("%q is %q (%v)", value, got, err)
		}
	})
}

func FuzzPEM(f *testing.F) {
	f.Add("-----BEGIN EC PRIVATE KEY-----Proc-Type: 4,ENCRYPTED DEK-Info: DES-EDE3-CBC,E7D7E9D2054A54FBjCSWAdr2EiOs-----END EC PRIVATE KEY-----")
	f.Add("-----BEGIN CERTIFICATE-----\\nMIIB\n-----END CERTIFICATE-----")
	f.Fuzz(func(_ *testing.T, text string) {
		_ = new(keyStore).addPEM(text, "")
	})
}
