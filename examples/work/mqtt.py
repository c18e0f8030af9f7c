#!/usr/bin/env python3
# Follows an MQTT topic, and misses no message of QoS 1 in a move or a crash. Needs paho-mqtt 1.6 or later.
#   drm work mqtt -- python3 mqtt.py    # on every machine
#   drm put mqtt/plant '{"host": "broker.example.com", "topic": "devices/#"}'
import json, signal, sys
import paho.mqtt.client as mqtt

def handle(client, _, message):  # acknowledged when this returns, so a message may come twice
    print(message.topic, message.payload.decode(errors="replace"), flush=True)  # your work goes here

def check_subscription(client, _, mid, granted):
    if granted[0] != 1:
        sys.exit("the broker refuses to deliver the topic with QoS 1")

resource = json.load(sys.stdin)
spec = resource["spec"]
# Each holder continues the same session, for which the broker keeps messages. So no cursor is needed.
client = mqtt.Client(client_id="drm-" + resource["id"], clean_session=False)
client.on_message, client.on_subscribe = handle, check_subscription
client.connect(spec["host"], spec.get("port", 1883))
client.subscribe(spec["topic"], qos=1)

stopping = []
signal.signal(signal.SIGTERM, lambda *_: stopping.append(True))
while not stopping:
    if error := client.loop(timeout=0.2):
        sys.exit(mqtt.error_string(error))  # drm shows the reason, and retries with backoff
client.disconnect()
sys.exit(143)
