// node feeds.js CONFIG.json reads websockets or polls URLs, and passes each message on, as a user's own script would.
// test/bench runs it beside drm's feeds. It has no reconnects, retries, bounded buffers or stored state.
const http = require('http')
const WebSocket = require('ws')

const config = require(process.argv[2])
const agent = new http.Agent({keepAlive: true, maxSockets: 256})

let send = text => process.stdout.write(text + '\n')
if (config.redis) {
  const Redis = require('ioredis')
  const redis = new Redis('redis://' + config.redis, {enableAutoPipelining: true})
  send = text => redis.xadd(config.stream, 'MAXLEN', '~', 1000000, '*', 'data', text)
}

function handleMessage(text) {
  if (!config.shaped) return send(text)
  const data = JSON.parse(text)
  if (data.side === 'buy') send(JSON.stringify({sym: data.s, id: data.t, value: data.p * data.q}))
}

function openWebsocket(url) {
  new WebSocket(url).on('message', data => handleMessage(data.toString()))
}

function startPolling(url) {
  let last
  setInterval(() => http.get(url, {agent}, response => {
    let body = ''
    response.setEncoding('utf8').on('data', chunk => body += chunk).on('end', () => {
      if (body === last) return
      last = body
      handleMessage(body)
    })
  }), config.pollInterval)
}

for (let i = 0; i < config.count; i++) {
  if (config.pollInterval) setTimeout(startPolling, i * config.pollInterval / config.count, config.urlPrefix + i)
  else setTimeout(openWebsocket, i, config.urlPrefix + i)
}
