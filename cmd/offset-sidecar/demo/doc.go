// Package demo is the shop that 'offset-sidecar dev --demo' runs: a producer and three consumer groups.
//
//	shipping   reads the orders, and keeps up
//	billing    reads the orders too, and retries one that it cannot parse
//	analytics  reads the clicks, at half the rate at which they arrive
//
// They are ordinary clients, which know only the sidecar's address. The sidecar knows nothing of them, so the statuses
// take as long to appear as they would in production. [Tour] is the text that suggests commands to try on the shop.
package demo
