// The tests reach a Service by a node's address, which no certificate has. Verify the Service's name, as a pod would.
const tls = require("node:tls");

const { connect } = tls;
tls.connect = (options, ...rest) => connect({ servername: "pgpool-rw", ...options }, ...rest);
