// What views and actions share with the loop in app.js, which fills it in.

export const session = {
  overview: null, // the latest answer of GET overview
  roundTrip: 0, // how many milliseconds that answer took
  changes: 0, // how many changes this tab has made; each invalidates every search
  list: null, // the parameters of the queue's list of jobs that was open last
  redraw() {}, // draws the view from what it has loaded
  reload() {}, // loads the view now, and draws it

  get writable() {
    return this.overview?.read_only === false;
  },

  changed() {
    this.changes++;
    this.reload();
  },
};
