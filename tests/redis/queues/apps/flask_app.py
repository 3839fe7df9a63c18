"""Flask-Session, without retries. A job is a new browser's request, and its result is in that browser's session."""

import common
from flask import Flask, session
from flask_session import Session
from redis import Redis

app = Flask(__name__)
app.config.update(SESSION_TYPE="redis", SESSION_REDIS=Redis.from_url(common.PATIENT_URL), TESTING=True)
Session(app)


@app.post("/<job>")
def store(job):
    session["result"] = common.execute(job)
    return ""


@app.get("/")
def load():
    return session["result"]


def visit(job):
    browser = app.test_client()
    browser.post(f"/{job}")
    return browser


common.produce(visit, lambda browser: browser.get("/").text)
