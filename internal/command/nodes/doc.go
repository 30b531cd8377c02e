// Package nodes is the commands `healer node list`, `drop`, `rebuild` and `readmit`, for nodes that
// do not come back as they were.
//
// They parse flags, ask and print. Package planner makes their plans, and package member has the steps. They
// connect to the servers with the DSNs of the file, and need no agent.
package nodes
