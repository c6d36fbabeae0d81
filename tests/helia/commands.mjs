// The commands of a Helia node that works both in Node.js and in a browser. It dials only the addresses that it is given.
import { withBitswap } from '@helia/bitswap'
import { withLibp2p } from '@helia/libp2p'
import { unixfs } from '@helia/unixfs'
import { identify } from '@libp2p/identify'
import { noise } from '@libp2p/noise'
import { yamux } from '@libp2p/yamux'
import { multiaddr } from '@multiformats/multiaddr'
import { createHeliaLight } from 'helia'
import { CID } from 'multiformats/cid'

/** Starts a node that, like many applications, pings its peers but serves no pings itself. */
export const start = (transports, listen) =>
  withBitswap(withLibp2p(createHeliaLight(), {
    addresses: { listen },
    transports,
    connectionEncrypters: [noise()],
    streamMuxers: [yamux()],
    connectionGater: { denyDialMultiaddr: () => false },
    connectionMonitor: { pingInterval: 500 },
    peerDiscovery: [],
    services: { identify: identify() }
  })).start()

export async function sha256 (parts) {
  const digest = await crypto.subtle.digest('SHA-256', await new Blob(parts).arrayBuffer())
  return [...new Uint8Array(digest)].map(byte => byte.toString(16).padStart(2, '0')).join('')
}

export const commands = helia => ({
  address: () => helia.libp2p.getMultiaddrs()[0].toString(),

  dial: async address => (await helia.libp2p.dial(multiaddr(address))).id,

  /** Adds random bytes, and returns their CID and hash. */
  async add (size) {
    const parts = []
    for (let at = 0; at < size; at += 65536) {
      parts.push(crypto.getRandomValues(new Uint8Array(Math.min(65536, size - at))))
    }
    return { cid: (await unixfs(helia).addByteStream(parts)).toString(), hash: await sha256(parts) }
  },

  /** Fetches a file, and returns its hash. */
  async cat (cid) {
    const parts = []
    for await (const part of unixfs(helia).cat(CID.parse(cid))) parts.push(part)
    return sha256(parts)
  },

  /** Waits until the only connection has had this many more pings answered, and returns its ID. */
  async pings (count) {
    const [connection] = helia.libp2p.getConnections()
    for (let n = 0; n < count; n++) {
      connection.rtt = undefined
      while (connection.rtt === undefined) {
        if (connection.status !== 'open') throw new Error(`the connection is ${connection.status}`)
        await new Promise(resolve => setTimeout(resolve, 50))
      }
    }
    return connection.id
  }
})
