// Package oneserver is an application that was written for one server, for chaos runs. Its clients know only the
// port of the primary. They move money, run jobs, give out names, keep children with their parents and swap
// registers, and rely on locks and constraints for all of it.
//
// Judge is pure, and knows nothing of how Healer settles conflicts. It asks whether one server could have done what
// the clients saw, and allows only what an asynchronous standby would lose too.
package oneserver
