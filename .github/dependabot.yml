version: 2
updates:
  - package-ecosystem: gomod
    directory: /
    schedule:
      interval: weekly
    ignore:
      - dependency-name: github.com/hashicorp/raft # stays at 1.7.3
      # go-metrics 0.7 removed a package that this raft imports, and the other two require that version.
      - dependency-name: github.com/hashicorp/go-metrics
        versions: [">= 0.7.0"]
      - dependency-name: github.com/hashicorp/memberlist
        versions: [">= 0.7.0"]
      - dependency-name: github.com/hashicorp/serf
        versions: [">= 0.11.0"]
    groups:
      x: # the store has a workaround that depends on x/sys, and the others raise its version
        patterns: ["golang.org/x/*"]
      libraries:
        patterns: ["*"]
        # Data on disk or on the wire depends on these, so each gets a pull request of its own.
        exclude-patterns: ["github.com/dgraph-io/*", "github.com/hashicorp/*", "github.com/twmb/*"]

  - package-ecosystem: github-actions
    directories: [/, /.github/actions/*]
    schedule:
      interval: weekly
    groups:
      actions:
        patterns: ["*"]

  - package-ecosystem: docker
    directory: /
    schedule:
      interval: weekly
